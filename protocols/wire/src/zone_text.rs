//! Decodes zone files. Name servers read them as bytes, so old files often contain Latin-1 or another code page.

use pangolin_core::{TextError, decode_text};

/// The text of a zone file.
#[derive(Debug, PartialEq, Eq)]
pub struct ZoneText {
    /// The text for [`crate::ImportRecords`].
    pub text: String,
    /// Whether a quoted text has bytes that are not UTF-8. They have become escapes, so DNS returns the same bytes.
    pub has_raw_bytes: bool,
}

/// Decodes a file like [`decode_text`], but accepts any bytes in comments and between quotation marks. Elsewhere, they
/// might be no-break spaces or typographic quotation marks, which would change the meaning of a record.
///
/// # Errors
/// There are such bytes elsewhere.
pub fn decode(bytes: &[u8]) -> Result<ZoneText, TextError> {
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = bytes {
        return Ok(ZoneText { text: decode_text(bytes)?, has_raw_bytes: false });
    }
    let mut utf8 = Vec::with_capacity(bytes.len());
    let mut place = Position::Plain;
    let mut is_escaped = false;
    let mut has_raw_bytes = false;
    for chunk in bytes.utf8_chunks() {
        for byte in chunk.valid().bytes() {
            place = match (place, byte) {
                (_, b'\n' | b'\r') => Position::Plain,
                _ if is_escaped => place,
                (Position::Plain, b';') => Position::Comment,
                (Position::Plain, b'"') => Position::Quoted,
                (Position::Quoted, b'"') => Position::Plain,
                _ => place,
            };
            is_escaped = byte == b'\\' && !is_escaped;
            utf8.push(byte);
        }
        for &byte in chunk.invalid() {
            match place {
                Position::Plain => utf8.push(byte),
                Position::Comment => utf8.push(b'?'),
                Position::Quoted => {
                    utf8.extend(format!("{}{byte}", if is_escaped { "" } else { "\\" }).bytes());
                    has_raw_bytes = true;
                }
            }
            is_escaped = false;
        }
    }
    Ok(ZoneText { text: decode_text(&utf8)?, has_raw_bytes })
}

/// Where in a line a byte is.
#[derive(Clone, Copy)]
enum Position {
    Plain,
    Comment,
    Quoted,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_quoted_texts_can_have_any_encoding() {
        for (saved, text, has_raw_bytes) in [
            (&b"a A 1 ; B\xfcro \"\r\n;\xe4\xf6\\\rb A 2"[..], "a A 1 ; B?ro \"\n;??\\\nb A 2", false),
            (b"\xef\xbb\xbfa TXT \"\xc3\xbc\" ; \xfc", "a TXT \"ü\" ; ?", false),
            (b"a TXT \"; \\\"\xfc\" ; \xfc", r#"a TXT "; \"\252" ; ?"#, true),
            (b"a TXT \"\\\xfc\\\\\xfc1\"", r#"a TXT "\252\\\2521""#, true),
            (b"\xff\xfe;\0\xfc\0", ";ü", false),
        ] {
            assert_eq!(decode(saved), Ok(ZoneText { text: text.to_owned(), has_raw_bytes }), "{text}");
        }
    }

    #[test]
    fn other_encodings_in_names_and_words_are_rejected_with_the_line() {
        for (saved, line) in [
            (&b"; \xfc\nb\xfcro A 1"[..], 2),
            (b"a TXT \x93b\x94", 1),
            (b"\n\na TXT b\\;\xfc", 3),
            (b";\0\n\0", 1),
        ] {
            assert_eq!(decode(saved), Err(TextError::Encoding { line }), "{saved:?}");
        }
    }
}
