//! Reads forms and queries, and checks where a form comes from.

use std::collections::BTreeMap;

use http::{HeaderMap, Uri, header};

/// The fields of a form, or of a query. Of several with the same name, the last one counts.
pub struct Form {
    fields: BTreeMap<String, String>,
    has_repeated_field: bool,
}

impl Form {
    pub fn read(text: &[u8]) -> Self {
        let mut form = Self { fields: BTreeMap::new(), has_repeated_field: false };
        for (name, value) in form_urlencoded::parse(text).into_owned() {
            form.has_repeated_field |= form.fields.insert(name, value).is_some();
        }
        form
    }

    pub fn of_query(uri: &Uri) -> Self {
        Self::read(uri.query().unwrap_or_default().as_bytes())
    }

    /// Returns whether a name occurs more than once.
    pub fn has_repeated_field(&self) -> bool {
        self.has_repeated_field
    }

    /// Returns a field, if it was sent.
    pub fn find(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }

    /// Returns a field. Missing fields are empty.
    pub fn get(&self, name: &str) -> &str {
        self.find(name).unwrap_or_default()
    }

    /// Returns the names and values of all fields.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fields.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the fields as a query, with one more.
    pub fn query_with(&self, name: &str, value: &str) -> String {
        form_urlencoded::Serializer::new(String::new())
            .extend_pairs(&self.fields)
            .append_pair(name, value)
            .finish()
    }
}

/// Whether a form was sent by a page of the same host.
pub fn is_same_origin(authority: &str, headers: &HeaderMap) -> bool {
    match headers.get(header::ORIGIN) {
        Some(origin) => {
            let host = origin.as_bytes().strip_prefix(b"https://");
            host.is_some_and(|host| host.eq_ignore_ascii_case(authority.as_bytes()))
        }
        None => headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_are_read() {
        for (text, pin) in [
            ("path=%2F&pin=a+b%26c", Some("a b&c")),
            ("", None),
            ("pin=", Some("")),
            ("x=1&pin=1&pin=2", Some("2")),
        ] {
            assert_eq!(Form::read(text.as_bytes()).find("pin"), pin, "{text}");
        }
    }
}
