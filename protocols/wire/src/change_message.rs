//! The message of a change, such as a commit, and the header that contains it.

use pangolin_core::model::decision::MESSAGE_MAX;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

/// Request header: the message of the change, as UTF-8 with percent-encoding.
pub const MESSAGE_HEADER: &str = "pangolin-message";

/// Why a message is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// It has this number of bytes.
    #[error("the message has {0} bytes: use at most {MESSAGE_MAX}, for example only the subject of a commit")]
    TooLong(usize),
    /// It is not text.
    #[error("the message is not UTF-8: encode each byte outside ASCII as %XX, and % as %25")]
    Encoding,
}

/// The message of a change, without white space at its ends. It can be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeMessage(String);

impl std::str::FromStr for ChangeMessage {
    type Err = MessageError;

    fn from_str(text: &str) -> Result<Self, MessageError> {
        match text.trim() {
            text if text.len() > MESSAGE_MAX => Err(MessageError::TooLong(text.len())),
            text => Ok(Self(text.to_owned())),
        }
    }
}

impl ChangeMessage {
    /// Reads the value of the header. Bytes that are not encoded count as they are.
    ///
    /// # Errors
    /// See [`MessageError`].
    pub fn from_header(value: &[u8]) -> Result<Self, MessageError> {
        percent_decode(value).decode_utf8().map_err(|_| MessageError::Encoding)?.parse()
    }

    /// Returns the value of the header. `None` for an empty message.
    #[must_use]
    pub fn to_header(&self) -> Option<String> {
        self.text().map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string())
    }

    /// Returns the text. `None` for an empty message.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        (!self.0.is_empty()).then_some(self.0.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_can_be_plain_or_encoded() {
        for (value, expected) in [
            ("a1b2c3: 100% done", Some("a1b2c3: 100% done")),
            ("Gr%C3%BCn%0A%25", Some("Grün\n%")),
            ("東京", Some("東京")),
            (" %0A", None),
        ] {
            assert_eq!(ChangeMessage::from_header(value.as_bytes()).expect(value).text(), expected);
        }
        assert_eq!(ChangeMessage::from_header(b"%FF"), Err(MessageError::Encoding));
        assert!("x".repeat(MESSAGE_MAX).parse::<ChangeMessage>().is_ok());
        assert_eq!(
            "ä".repeat(MESSAGE_MAX).parse::<ChangeMessage>(),
            Err(MessageError::TooLong(2 * MESSAGE_MAX))
        );
    }
}
