//! Recovery codes, for people who don't have their phone: 80 random bits that are easy to type.

/// Number of random bytes of a code.
pub const BYTES: usize = 10;

/// Returns a code as people write it down, for example `0f3a9-...`.
#[must_use]
pub fn write(bytes: [u8; BYTES]) -> String {
    let text = hex::encode(bytes);
    let groups: Vec<&str> = (0..text.len()).step_by(5).map(|at| &text[at..at + 5]).collect();
    groups.join("-")
}

/// Returns the bytes of a code as people type it, or `None` if it is something else.
#[must_use]
pub fn read(text: &str) -> Option<[u8; BYTES]> {
    let digits: String =
        text.chars().filter(|c| !c.is_whitespace() && *c != '-').take(2 * BYTES + 1).collect();
    let mut bytes = [0; BYTES];
    hex::decode_to_slice(digits, &mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_read_as_people_type_them() {
        let bytes = [0x0f, 0x3a, 0x9b, 1, 2, 3, 4, 5, 6, 0xff];
        assert_eq!(write(bytes), "0f3a9-b0102-03040-506ff");
        for (text, expected) in [
            ("0f3a9-b0102-03040-506ff", Some(bytes)),
            (" 0F3A9 B0102 03040 506FF ", Some(bytes)),
            ("0f3a9b010203040506ff", Some(bytes)),
            ("0f3a9-b0102-03040-506ff0", None),
            ("0f3a9", None),
            ("123456", None),
            ("", None),
        ] {
            assert_eq!(read(text), expected, "{text:?}");
        }
    }
}
