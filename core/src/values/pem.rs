//! Reads PEM files (RFC 7468) as users save them.
//!
//! TLS libraries ignore invalid parts, so certificates could be missing without an error. This module returns an error
//! instead.

use base64::{
    Engine as _,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

use crate::values::{TextError, decode_text};

/// Accepts missing padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
/// Label of an encrypted private key (RFC 7468 §11).
pub const ENCRYPTED_KEY: &str = "ENCRYPTED PRIVATE KEY";

/// Reasons why a PEM file is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The file is not text.
    #[error(transparent)]
    Text(#[from] TextError),
    /// A section has no end.
    #[error("the file ends in the middle of a {what}, which begins in line {line}: copy the whole file")]
    Cut {
        /// Label of the section.
        what: String,
        /// First line of the section.
        line: usize,
    },
    /// A first or last line is missing, or the data is damaged.
    #[error("line {line}: {reason}")]
    Damaged {
        /// Line number.
        line: usize,
        /// The problem.
        reason: String,
    },
    /// The file contains no certificate.
    #[error("the file contains no certificate (-----BEGIN CERTIFICATE-----){0}")]
    NoCertificate(&'static str),
}

/// A part of a PEM file.
#[derive(Clone, PartialEq, Eq)]
pub struct Section {
    /// `CERTIFICATE`, `PRIVATE KEY` and so on; [`ENCRYPTED_KEY`] for every encrypted key.
    pub label: String,
    /// First line of the section, from 1.
    pub line: usize,
    /// The data, DER.
    pub der: Vec<u8>,
}

impl Section {
    /// Returns whether it is a certificate.
    #[must_use]
    pub fn is_certificate(&self) -> bool {
        // The others are older names, which OpenSSL still uses.
        matches!(self.label.as_str(), "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE")
    }

    /// Returns whether it is a private key.
    #[must_use]
    pub fn is_private_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }
}

/// Returns the sections of a PEM text. Text between them, their order, indentation and line breaks have no meaning.
///
/// # Errors
/// [`PemError`] if a section is not complete.
pub fn sections(text: &str) -> Result<Vec<Section>, PemError> {
    // Environment variables and JSON contain line breaks in this form. Base64 has no backslash.
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let line_at = |at: usize| 1 + text[..at].matches('\n').count();
    let mut found = Vec::new();
    let mut at = 0;
    loop {
        let begin = text[at..].find(BEGIN).map(|begin| at + begin);
        if let Some(end) = text[at..begin.unwrap_or(text.len())].find(END) {
            let reason = "the first line of this section is missing (-----BEGIN …-----)".to_owned();
            return Err(PemError::Damaged { line: line_at(at + end), reason });
        }
        let Some(begin) = begin else { return Ok(found) };
        let line = line_at(begin);
        let damaged = |reason: String| PemError::Damaged { line, reason };
        let first = text[begin + BEGIN.len()..].lines().next().unwrap_or_default();
        let Some((label, _)) = first.split_once("-----") else {
            return Err(damaged("this line has to end in -----".to_owned()));
        };
        let body = begin + BEGIN.len() + label.len() + "-----".len();
        let what = label.to_lowercase();
        let Some(end) = text[body..].find("-----").map(|end| body + end) else {
            return Err(PemError::Cut { what, line });
        };
        if END.trim_end().starts_with(text[end..].trim_end()) {
            return Err(PemError::Cut { what, line });
        }
        if !text[end..].starts_with(END) {
            return Err(damaged(format!("the last line of this {what} is missing (-----END {label}-----)")));
        }
        let data = &text[body..end];
        // Fields such as `Proc-Type: 4,ENCRYPTED` come before the data (RFC 1421).
        let is_encrypted = data.contains("4,ENCRYPTED");
        let data = data.lines().filter(|line| !line.contains(':')).flat_map(str::split_whitespace);
        let der = BASE64.decode(data.collect::<String>());
        let der = der.map_err(|error| damaged(format!("this {what} is damaged: {error}")))?;
        let label = if is_encrypted { ENCRYPTED_KEY } else { label }.to_owned();
        found.push(Section { label, line, der });
        let last = &text[end + END.len()..];
        at = end + END.len() + last.find("-----").map_or(last.len(), |dashes| dashes + "-----".len());
    }
}

/// Returns the certificates of a file, DER: one or more in PEM, or a single one in binary form.
///
/// # Errors
/// [`PemError`] if there is none, or if a section is not complete.
pub fn certificates(file: &[u8]) -> Result<Vec<Vec<u8>>, PemError> {
    // A SEQUENCE with a length of two bytes. Windows saves certificates in this form.
    if file.starts_with(&[0x30, 0x82]) {
        return Ok(vec![file.to_vec()]);
    }
    let sections = sections(&decode_text(file)?)?;
    let found: Vec<Vec<u8>> = sections
        .iter()
        .filter(|section| section.is_certificate())
        .map(|section| section.der.clone())
        .collect();
    if found.is_empty() { Err(no_certificate(&sections)) } else { Ok(found) }
}

/// Returns the error for a file without certificates. It depends on the other sections.
#[must_use]
pub fn no_certificate(sections: &[Section]) -> PemError {
    PemError::NoCertificate(match sections.first().map(|section| section.label.as_str()) {
        Some("CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST") => {
            ", but a request for one: use the file that the certificate authority returned"
        }
        Some("PKCS7" | "CMS") => {
            ", but PKCS #7: convert it with `openssl pkcs7 -print_certs -in FILE -out chain.pem`"
        }
        Some(label) if label.ends_with("PRIVATE KEY") => ", but a private key",
        _ => "",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shows certificates as `1` to `4`, and private keys as `K`.
    fn read(text: &str) -> Result<String, String> {
        let sections = sections(text).map_err(|error| error.to_string())?;
        Ok(sections.iter().map(|section| format!("{}={:?};", section.label, section.der)).collect())
    }

    #[test]
    fn certificates_are_read_from_all_usual_formats() {
        let two = "CERTIFICATE=[1, 2, 3, 4];CERTIFICATE=[5, 6];";
        for (name, text) in [
            (
                "as tools write it",
                "-----BEGIN CERTIFICATE-----\nAQID\nBA==\n-----END CERTIFICATE-----\n-----BEGIN CERTIFICATE-----\nBQY=\n-----END CERTIFICATE-----\n",
            ),
            (
                "END and BEGIN on one line",
                "-----BEGIN CERTIFICATE-----\nAQIDBA==\n-----END CERTIFICATE----------BEGIN CERTIFICATE-----\nBQY=\n-----END CERTIFICATE-----",
            ),
            (
                "on one line",
                "-----BEGIN CERTIFICATE-----AQIDBA==-----END CERTIFICATE----------BEGIN CERTIFICATE-----BQY=-----END CERTIFICATE-----",
            ),
            (
                "with text between",
                "subject=CN = a-b\n-----BEGIN CERTIFICATE-----\nAQIDBA==\n-----END CERTIFICATE-----\n 1 s:CN = c\n   i:CN = d\n-----BEGIN CERTIFICATE-----\nBQY=\n-----END CERTIFICATE-----\n---\n",
            ),
            (
                "indented",
                "  -----BEGIN CERTIFICATE-----\n  AQID\n  BA==  \n  -----END CERTIFICATE-----\n\t-----BEGIN CERTIFICATE-----\n\n\tBQY=\n\t-----END CERTIFICATE-----",
            ),
            (
                "from JSON",
                "-----BEGIN CERTIFICATE-----\\nAQID\\nBA==\\n-----END CERTIFICATE-----\\r\\n-----BEGIN CERTIFICATE-----\\nBQY=\\n-----END CERTIFICATE-----\\n",
            ),
            (
                "without padding",
                "-----BEGIN CERTIFICATE-----\nAQIDBA\n-----END CERTIFICATE-----\n-----BEGIN CERTIFICATE-----\nBQY\n-----END CERTIFICATE-----\n",
            ),
        ] {
            assert_eq!(read(text).as_deref(), Ok(two), "{name}");
        }
        assert_eq!(read("").as_deref(), Ok(""));
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAQID\n-----END RSA PRIVATE KEY-----";
        assert_eq!(read(old).as_deref(), Ok("ENCRYPTED PRIVATE KEY=[1, 2, 3];"));
    }

    #[test]
    fn incomplete_sections_are_reported_with_their_line() {
        for (text, expected) in [
            (
                "\n-----BEGIN CERTIFICATE-----\nAQID",
                "ends in the middle of a certificate, which begins in line 2",
            ),
            ("-----BEGIN CERTIFICATE-----\nAQID\n-----END", "ends in the middle of a certificate"),
            (
                "-----BEGIN PRIVATE KEY-----\nAQID\n-----BEGIN CERTIFICATE-----",
                "line 1: the last line of this private key",
            ),
            ("AQID\n-----END CERTIFICATE-----\n", "line 2: the first line of this section is missing"),
            ("-----BEGIN CERTIFICATE\nAQID", "line 1: this line has to end in -----"),
            (
                "\n\n-----BEGIN CERTIFICATE-----\nAQ*D\n-----END CERTIFICATE-----",
                "line 3: this certificate is damaged",
            ),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }

    #[test]
    fn a_file_contains_certificates_in_text_or_binary_form() {
        let text = "\u{feff}-----BEGIN CERTIFICATE-----\r\nAQID\r\n-----END CERTIFICATE-----\r\n";
        assert_eq!(certificates(text.as_bytes()), Ok(vec![vec![1, 2, 3]]));
        assert_eq!(certificates(&[0x30, 0x82, 0, 0]), Ok(vec![vec![0x30, 0x82, 0, 0]]));
        for (text, expected) in [
            ("hello", "no certificate"),
            ("-----BEGIN PRIVATE KEY-----\nAQID\n-----END PRIVATE KEY-----", "but a private key"),
            ("-----BEGIN CERTIFICATE REQUEST-----\nAQID\n-----END CERTIFICATE REQUEST-----", "but a request"),
            ("-----BEGIN PKCS7-----\nAQID\n-----END PKCS7-----", "openssl pkcs7"),
        ] {
            let error = certificates(text.as_bytes()).expect_err(text).to_string();
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
