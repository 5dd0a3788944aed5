//! Explains errors in TOML files to users who do not know TOML.

const CURLY_QUOTES: [char; 8] = ['“', '”', '„', '‟', '‘', '’', '«', '»'];

/// Explains an error of the TOML parser in one line: its position, and what to write instead. `at` is the position in
/// `text` at which the parser stopped, and `message` is the text from the parser.
#[must_use]
pub fn explain(text: &str, at: Option<usize>, message: &str) -> String {
    let message = message.trim().replace('\n', ", ");
    if let Some(name) = message.strip_prefix("missing field ") {
        return format!("{name} is missing");
    }
    let Some((before, after)) = at.and_then(|at| text.split_at_checked(at)) else { return message };
    let start = before.rfind('\n').map_or(0, |end| end + 1);
    let end = after.find('\n').map_or(text.len(), |end| at.unwrap_or_default() + end);
    let number = 1 + before.matches('\n').count();
    match advice(text[start..end].trim(), &message) {
        Some(advice) => format!("line {number}: {advice}"),
        None => format!("line {number}: {message}"),
    }
}

fn advice(line: &str, message: &str) -> Option<String> {
    if line.starts_with("```") {
        return Some("remove this line, which does not belong to the configuration".to_owned());
    }
    let (key, value) = line.split_once('=').or_else(|| line.split_once(':'))?;
    let key = key.trim();
    let value = value.trim();
    let write = |value: &str| {
        // The message might be logged, so it must not contain secrets.
        let is_secret = ["secret", "password", "provisioning"].iter().any(|word| key.contains(word));
        let value = if is_secret { "\"…\"" } else { value };
        Some(format!("write {key} = {value}"))
    };
    let bare = value.trim_matches(['"', '\'']);
    if let Some((found, expected)) =
        message.strip_prefix("invalid type: ").and_then(|types| types.split_once(", expected "))
    {
        let is_text = found.starts_with("string");
        return match expected {
            _ if expected.contains("sequence") => write(&format!("[{value}]")),
            _ if expected.contains("string") && !value.starts_with(['[', '{']) => {
                write(&format!("\"{bare}\""))
            }
            "a boolean" if is_text && ["true", "false"].contains(&bare) => write(bare),
            _ if is_text && bare.parse::<u64>().is_ok() => write(bare),
            _ => None,
        };
    }
    if line.contains(CURLY_QUOTES) {
        return write(&value.replace(CURLY_QUOTES, "\""))
            .map(|advice| format!("use straight quotes: {advice}"));
    }
    if line.contains(|c: char| c.is_whitespace() && !c.is_ascii()) {
        return write(value).map(|advice| format!("use ordinary spaces: {advice}"));
    }
    if message.contains("address syntax") {
        let port = if message.contains("socket") { ":443" } else { "" };
        return Some(format!("{key}: {bare} is not an address: use a form such as 192.0.2.1{port}"));
    }
    let is_syntax =
        !["unknown ", "missing ", "duplicate ", "invalid length"].iter().any(|word| message.contains(word));
    let is_plain = |c: char| c.is_alphanumeric() || " -_./:@".contains(c);
    let is_value = value.parse::<f64>().is_ok() || ["true", "false"].contains(&value);
    let is_quoted = line.contains('=') && value.len() > bare.len() + 1;
    if is_syntax && !is_quoted && !bare.is_empty() && bare.chars().all(is_plain) && !is_value {
        return write(&format!("\"{bare}\""));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_say_what_to_write() {
        const TYPE: &str = "invalid type: ";
        for (line, message, expected) in [
            ("name = “n1”", "string values must be quoted", "use straight quotes: write name = \"n1\""),
            ("name = n1", "invalid float, expected `nan`", "write name = \"n1\""),
            ("name = home", "string values must be quoted, expected literal string", "write name = \"home\""),
            ("name: \"n1\"", "key with no value, expected `=`", "write name = \"n1\""),
            ("name = \"n1", "invalid basic string, expected `\"`", "write name = \"n1\""),
            (
                "a = \"192.0.2.1\"",
                &format!("{TYPE}string \"192.0.2.1\", expected a sequence"),
                "write a = [\"192.0.2.1\"]",
            ),
            (
                "enabled = \"true\"",
                &format!("{TYPE}string \"true\", expected a boolean"),
                "write enabled = true",
            ),
            ("mtu = \"1280\"", &format!("{TYPE}string \"1280\", expected u16"), "write mtu = 1280"),
            ("name = 5", &format!("{TYPE}integer `5`, expected a string"), "write name = \"5\""),
            ("secret = abc", "string values must be quoted", "write secret = \"…\""),
            ("https = [\"192.0.2.1\"]", "invalid socket address syntax", "use a form such as 192.0.2.1:443"),
            (
                "colour = \"red\"",
                "unknown field `colour`, expected `name`",
                "unknown field `colour`, expected `name`",
            ),
            ("region = \"EU\"", "invalid short name \"EU\": use a-z", "invalid short name \"EU\": use a-z"),
            ("mtu =\u{a0}1280", "string values must be quoted", "use ordinary spaces: write mtu = 1280"),
            ("```toml", "key with no value", "remove this line, which does not belong to the configuration"),
            ("[node", "unclosed table, expected `]`", "unclosed table, expected `]`"),
        ] {
            let text = format!("# grün\nversion = 1\n  {line}\nend = 1");
            let at = text.find(line).map(|at| at + line.len() / 2);
            let at = at.map(|at| text.floor_char_boundary(at));
            let explained = explain(&text, at, message);
            assert!(
                explained.starts_with("line 3: ") && explained.ends_with(expected),
                "{line}: {explained}"
            );
        }
        assert_eq!(explain("", None, "missing field `node`\n"), "`node` is missing");
        assert_eq!(explain("ä", Some(1), "odd"), "odd");
        assert_eq!(explain("a", Some(1), "odd"), "line 1: odd");
    }
}
