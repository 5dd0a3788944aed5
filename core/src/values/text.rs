//! Reads text files in the encodings that users save.

/// Reasons why a file is not a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// A line has invalid bytes, or a zero byte.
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
    let (text, has_errors) = decode(bytes);
    // No text contains a zero byte. English text in UTF-16 without a byte-order mark does, and is also valid UTF-8.
    match text.find(|character| character == '\0' || (has_errors && character == char::REPLACEMENT_CHARACTER))
    {
        Some(at) => Err(TextError::Encoding { line: text[..at].split('\n').count() }),
        None => Ok(text),
    }
}

/// Decodes like [`decode_text`], but returns U+FFFD for invalid bytes, and keeps zero bytes.
#[must_use]
pub fn decode_text_lossy(bytes: &[u8]) -> String {
    decode(bytes).0
}

/// Returns the text, and whether it had invalid bytes.
fn decode(bytes: &[u8]) -> (String, bool) {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    let text =
        if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text.into_owned() };
    (text, has_errors)
}

/// Returns a number of bytes for people, such as `2.1 MB`.
#[must_use]
pub fn bytes_text(bytes: u64) -> String {
    let units = ["kB", "MB", "GB", "TB", "PB"].into_iter().zip(1..);
    let scaled = units.map(|(unit, power)| (unit, bytes as f64 / 1000_f64.powi(power)));
    match scaled.take_while(|(_, value)| *value >= 1.0).last() {
        Some((unit, value)) if value < 10.0 => format!("{value:.1} {unit}"),
        Some((unit, value)) => format!("{value:.0} {unit}"),
        None => format!("{bytes} B"),
    }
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

    #[test]
    fn sizes_are_short() {
        assert_eq!(
            [0, 999, 1000, 18_400, 2_140_000].map(bytes_text),
            ["0 B", "999 B", "1.0 kB", "18 kB", "2.1 MB"]
        );
    }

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
        assert_eq!(decode_text("\u{fffd}".as_bytes()).as_deref(), Ok("\u{fffd}"));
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
