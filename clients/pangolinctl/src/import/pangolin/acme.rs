//! Reads the certificates in Traefik's `acme.json`.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::Value;

use crate::import::credentials::Certificate;

/// Returns the certificates of all resolvers. The error contains no keys.
pub(super) fn read(text: &str) -> Result<Vec<Certificate>, String> {
    // Traefik creates the file before it has a certificate.
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let file: Value =
        serde_json::from_str(text).map_err(|error| format!("this is not valid JSON: {error}"))?;
    let is_resolver =
        |resolver: &Value| resolver.get("Certificates").or_else(|| resolver.get("Account")).is_some();
    let resolvers = file.as_object().filter(|resolvers| resolvers.values().all(is_resolver));
    let resolvers = resolvers.ok_or("this is not an acme.json of Traefik 2 or 3")?;
    let entries = resolvers.values().filter_map(|resolver| resolver["Certificates"].as_array()).flatten();
    entries
        .map(|entry| {
            let main = &entry["domain"]["main"];
            let others = entry["domain"]["sans"].as_array();
            let names = std::iter::once(main).chain(others.into_iter().flatten()).filter_map(Value::as_str);
            let pem = |field: &str| {
                let bytes = entry[field].as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
                bytes
                    .and_then(|bytes| String::from_utf8(bytes).ok())
                    .ok_or_else(|| format!("the {field} for {main} is not PEM in Base64: remove this entry"))
            };
            Ok(Certificate {
                names: names.map(str::to_lowercase).collect(),
                chain: pem("certificate")?,
                key: pem("key")?,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_their_cause() {
        for (text, expected) in [
            ("{\"le\": {\"Certificates\": [\n{},]}}", "not valid JSON: trailing comma at line 2"),
            ("{\"name\": 1}", "not an acme.json"),
            ("{\"le\": {\"Certificates\": [{\"certificate\": \"!\"}]}}", "remove this entry"),
        ] {
            assert!(read(text).err().is_some_and(|error| error.contains(expected)), "{text}");
        }
    }
}
