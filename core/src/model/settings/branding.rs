//! The name and the logo of the operator, for the pages that visitors see.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use sha2::{Digest as _, Sha256};

use super::{ClusterSpec, InvalidSetting};

/// Maximum size of a logo, in bytes. It is part of the replicated state.
pub const LOGO_MAX: usize = 32 * 1024;

/// An image in a format that all browsers show. An SVG file can contain scripts, so only `img` must show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logo {
    /// The media type, derived from the content.
    pub media_type: &'static str,
    /// The content of the file.
    pub bytes: Vec<u8>,
    /// Changes with the content, for addresses that browsers cache.
    pub version: String,
}

impl Logo {
    /// Checks the content of a file.
    ///
    /// # Errors
    /// It is too large, or has another format.
    pub fn new(bytes: Vec<u8>) -> Result<Self, InvalidSetting> {
        if bytes.len() > LOGO_MAX {
            let reason = format!("the logo has {} bytes: use a file of at most 32 KiB", bytes.len());
            return Err(InvalidSetting::new("logo", reason));
        }
        let media_type = media_type(&bytes)
            .ok_or_else(|| InvalidSetting::new("logo", "invalid logo: use a PNG, JPEG, WebP or SVG file"))?;
        Ok(Self { media_type, version: hex::encode(&Sha256::digest(&bytes)[..8]), bytes })
    }

    /// Reads a file in Base64, with or without the prefix of a `data:` URL.
    ///
    /// # Errors
    /// The text is not Base64, or see [`Self::new`].
    pub fn decode(text: &str) -> Result<Self, InvalidSetting> {
        let data = text.strip_prefix("data:").and_then(|url| url.split_once(";base64,"));
        let bytes = BASE64_STANDARD.decode(data.map_or(text, |(_, data)| data).trim());
        Self::new(bytes.map_err(|_| InvalidSetting::new("logo", "invalid logo: encode the file in Base64"))?)
    }

    /// Returns the `data:` URL.
    #[must_use]
    pub fn data_url(&self) -> String {
        format!("data:{};base64,{}", self.media_type, BASE64_STANDARD.encode(&self.bytes))
    }
}

fn media_type(bytes: &[u8]) -> Option<&'static str> {
    // Without the namespace, browsers do not show the file as an image.
    let is_svg = |text: &str| {
        text.trim_start_matches('\u{feff}').trim_start().starts_with('<')
            && text.contains("<svg")
            && text.contains("http://www.w3.org/2000/svg")
    };
    match bytes {
        [0x89, b'P', b'N', b'G', b'\r', b'\n', 0x1a, b'\n', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some("image/webp"),
        _ => str::from_utf8(bytes).is_ok_and(is_svg).then_some("image/svg+xml"),
    }
}

/// What identifies the operator on the pages for visitors and accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Operator {
    /// The name, for example of a company.
    pub name: Option<String>,
    /// The logo.
    pub logo: Option<Logo>,
}

impl Operator {
    /// Reads the settings of a cluster.
    #[must_use]
    pub fn of(spec: &ClusterSpec) -> Self {
        Self {
            name: spec.operator_name.clone(),
            logo: spec.logo.as_deref().and_then(|url| Logo::decode(url).ok()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_of_a_logo_determines_its_type() {
        let cases: [(&[u8], Option<&str>); 8] = [
            (b"\x89PNG\r\n\x1a\n....", Some("image/png")),
            (b"\xff\xd8\xff\xe0", Some("image/jpeg")),
            (b"RIFF....WEBPVP8 ", Some("image/webp")),
            (b" <?xml version='1.0'?><svg xmlns='http://www.w3.org/2000/svg'/>", Some("image/svg+xml")),
            (b"<svg/>", None),
            (b"<html><script></script>", None),
            (b"GIF89a", None),
            (b"", None),
        ];
        for (bytes, expected) in cases {
            let url = format!("data:text/html;base64,{}", BASE64_STANDARD.encode(bytes));
            let logo = Logo::decode(&url).ok();
            assert_eq!(logo.as_ref().map(|logo| logo.media_type), expected, "{bytes:?}");
            assert_eq!(logo.as_ref().and_then(|logo| Logo::decode(&logo.data_url()).ok()), logo);
        }
        assert!(Logo::new(b"\xff\xd8\xff\xe0".repeat(LOGO_MAX / 4)).is_ok());
        assert!(Logo::new(b"\xff\xd8\xff\xe0".repeat(LOGO_MAX / 4 + 1)).is_err());
        assert!(Logo::decode("https://example.com/logo.png").is_err());
    }
}
