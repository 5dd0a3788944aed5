//! The fields in which the records of MaxMind, DB-IP and IPinfo have their values.

use maxminddb::{LookupResult, PathElement, PathElement::Key};

/// Keys that lead to a value in nested maps.
type Field = &'static [PathElement<'static>];

/// MaxMind and DB-IP; IPinfo Lite, which has a name in `country`; other databases of IPinfo.
const COUNTRY: [Field; 3] = [&[Key("country"), Key("iso_code")], &[Key("country_code")], &[Key("country")]];
/// In the same order as [`COUNTRY`].
const CONTINENT: [Field; 3] =
    [&[Key("continent"), Key("code")], &[Key("continent_code")], &[Key("continent")]];
/// ASN and ISP databases of MaxMind and DB-IP; their Enterprise databases; IPinfo, as a text such as `AS64496`.
const ASN: [Field; 3] =
    [&[Key("autonomous_system_number")], &[Key("traits"), Key("autonomous_system_number")], &[Key("asn")]];
/// For databases that operators create.
const REGION: Field = &[Key("region")];

/// The country code for "unknown". It is not assigned in ISO 3166-1.
const UNKNOWN_COUNTRY: &str = "ZZ";

/// The record of a network. A value that can't be decoded is the same as a missing one.
pub(super) struct Record<'a>(pub(super) LookupResult<'a, Vec<u8>>);

impl<'a> Record<'a> {
    /// Returns the code of the country (ISO 3166-1).
    pub(super) fn country(&self) -> Option<&'a str> {
        self.code(COUNTRY).filter(|code| !code.eq_ignore_ascii_case(UNKNOWN_COUNTRY))
    }

    /// Returns the number of the autonomous system. 0 means that there is none (RFC 7607).
    pub(super) fn asn(&self) -> Option<u32> {
        let number = |field: Field| {
            self.0.decode_path::<u32>(field).unwrap_or_else(|_| {
                let text = self.text(field)?;
                text.strip_prefix("AS").unwrap_or(text).parse().ok()
            })
        };
        ASN.into_iter().find_map(number).filter(|asn| *asn != 0)
    }

    /// Returns the regions in lower case: the `region` field, the country and the continent.
    pub(super) fn regions(&self) -> Vec<String> {
        let own = self.text(REGION).filter(|region| !region.is_empty());
        [own, self.country(), self.code(CONTINENT)]
            .into_iter()
            .flatten()
            .map(str::to_ascii_lowercase)
            .collect()
    }

    /// Returns the prefix length of the network.
    pub(super) fn prefix(&self) -> Option<u8> {
        Some(self.0.network().ok()?.prefix())
    }

    /// Returns the first value that consists of two letters.
    fn code(&self, fields: [Field; 3]) -> Option<&'a str> {
        let is_code = |text: &&str| text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_alphabetic());
        fields.into_iter().filter_map(|field| self.text(field)).find(is_code)
    }

    fn text(&self, field: Field) -> Option<&'a str> {
        self.0.decode_path(field).ok().flatten()
    }
}
