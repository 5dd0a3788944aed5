//! Reads text files in the encodings that users save.

use std::borrow::Cow;

/// Reasons why a file is not a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// A byte sequence is not valid UTF-8.
    #[error("line {line} is not UTF-8 text: save the file as UTF-8")]
    Encoding {
        /// Line number, from 1.
        line: usize,
    },
}

/// Decodes a text file: UTF-8, or UTF-16 with a byte-order mark. In the result, all lines end with `\n`, and the
/// byte-order mark is removed.
///
/// # Errors
/// The file has another encoding.
pub fn decode_text(bytes: &[u8]) -> Result<String, TextError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, u16::from_be_bytes)?,
        _ => {
            let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            let text = std::str::from_utf8(bytes)
                .map_err(|error| TextError::Encoding { line: line_at(&bytes[..error.valid_up_to()]) })?;
            // English text in UTF-16 without a byte-order mark is also valid UTF-8, but has zero bytes.
            if let Some(at) = text.find('\0') {
                return Err(TextError::Encoding { line: line_at(&bytes[..at]) });
            }
            Cow::Borrowed(text)
        }
    };
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text.into_owned() })
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'static, str>, TextError> {
    let (units, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(units.len());
    for character in char::decode_utf16(units.iter().map(|pair| unit(*pair))) {
        match character {
            Ok(character) if character != '\0' => text.push(character),
            _ => return Err(TextError::Encoding { line: line_at(text.as_bytes()) }),
        }
    }
    if rest.is_empty() {
        Ok(text.into())
    } else {
        Err(TextError::Encoding { line: line_at(text.as_bytes()) })
    }
}

/// Returns the number of the line after `before`.
fn line_at(before: &[u8]) -> usize {
    let mut lines = 1;
    for (at, byte) in before.iter().enumerate() {
        lines += usize::from(*byte == b'\n' || (*byte == b'\r' && before.get(at + 1) != Some(&b'\n')));
    }
    lines
}

/// Shortens a text to at most `limit` bytes, without splitting a character.
#[must_use]
pub fn cut(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.to_owned();
    }
    let mut end = limit.saturating_sub('…'.len_utf8());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}…", &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, mark: [u8; 2], bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        mark.into_iter().chain(text.encode_utf16().flat_map(bytes)).collect()
    }

    #[test]
    fn text_does_not_depend_on_the_encoding_of_the_file() {
        let expected = "grün 🦔\nb\n";
        let windows = expected.replace('\n', "\r\n");
        for saved in [
            expected.as_bytes().to_vec(),
            windows.as_bytes().to_vec(),
            expected.replace('\n', "\r").into_bytes(),
            [b"\xef\xbb\xbf", windows.as_bytes()].concat(),
            utf16(&windows, [0xff, 0xfe], u16::to_le_bytes),
            utf16(expected, [0xfe, 0xff], u16::to_be_bytes),
        ] {
            assert_eq!(decode_text(&saved).as_deref(), Ok(expected), "{saved:?}");
        }
        assert_eq!(decode_text(b"").as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_rejected_with_the_line() {
        for (saved, line) in [
            (&b"a\r\ngr\xfcn"[..], 2),
            (b"a\rb\rgr\xfcn", 3),
            (b"a\0\n\0", 1),
            (b"\xff\xfea\0\n\0b", 2),
            (b"\xff\xfea\0\n\0\x00\xd8b\0", 2),
            (b"\n\n\xff\xfe", 3),
        ] {
            assert_eq!(decode_text(saved), Err(TextError::Encoding { line }), "{saved:?}");
        }
    }
}
