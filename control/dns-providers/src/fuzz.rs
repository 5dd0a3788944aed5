//! Entry point for a fuzz target: the parsers of responses. Compiled only for fuzzing and tests, which also run it with
//! random input.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderValue, header};
use pangolin_core::{HostName, model::record::RecordKind};

use crate::{
    client::printable,
    spelling::{Escapes, format_value, parse_value},
    transport::Response,
};

/// Parses bytes as the body and the headers of each type of response, and as a value.
pub fn responses(bytes: &[u8]) {
    let zone: HostName = "a.test".parse().expect("a name");
    let mut headers = HeaderMap::new();
    if let Ok(value) = HeaderValue::from_bytes(bytes) {
        headers.extend([(header::LINK, value.clone()), (header::RETRY_AFTER, value)]);
    }
    for (status, body) in [(200, bytes), (200, b"[]"), (400, bytes), (429, bytes)] {
        let response = Response { status, headers: headers.clone(), body: body.to_vec().into() };
        let _ = crate::cloudflare::Cloudflare::default().add_page(&response, &mut BTreeSet::new());
        let _ = crate::route53::parse_zone_id(&response, &zone);
        let _ = crate::route53::Route53::default().add_page(&response, &zone);
        let _ = crate::hetzner::Hetzner::new(zone.clone(), 60).add_page(&response, &mut 0);
        let _ = crate::hetzner::running_action(&response);
        let _ = crate::desec::Desec::new(zone.clone(), 60).add_page(&response);
        let _ = crate::webhook::Webhook::default().parse_list(&response, &[zone.clone()].into());
    }
    let text = String::from_utf8_lossy(bytes);
    let message = printable(&text, "secret");
    assert!(!message.contains("secret") && !message.contains(char::is_control));
    for escapes in [Escapes::Decimal, Escapes::Octal] {
        let value = parse_value(RecordKind::Txt, &text, escapes);
        assert_eq!(
            parse_value(RecordKind::Txt, &format_value(RecordKind::Txt, &value, escapes), escapes),
            value
        );
    }
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::vec,
        prelude::*,
        sample::{Index, select},
    };

    const SEEDS: &[&str] = &[
        r#"{"success":true,"result":[{"id":"1","name":"a.test","type":"A","ttl":1}],"result_info":{"total_count":1}}"#,
        r#"{"rrsets":[{"name":"@","type":"A","records":[{"value":"192.0.2.1"}]}],"meta":{"pagination":{}}}"#,
        r#"[{"name":"a.test.","type":"AAAA","ttl":60,"records":["::1"]}]"#,
        r#"[{"dnsName":"a.test","recordType":"TXT","targets":["\"a\""]}]"#,
        r#"<https://a.test/?cursor=1>; rel="next""#,
        r#""a\"\052" "secret""#,
        "<ListResourceRecordSetsResponse><ResourceRecordSets><ResourceRecordSet><Name>a.test.</Name><Type>TXT</Type>\
         <Value>&quot;ä</Value></ResourceRecordSet></ResourceRecordSets><IsTruncated>true</IsTruncated>\
         <NextRecordName>a.test.</NextRecordName></ListResourceRecordSetsResponse>",
    ];

    proptest! {
        #[test]
        fn parsing_any_response_does_not_panic(bytes in vec(any::<u8>(), 0..300)) {
            super::responses(&bytes);
        }

        #[test]
        fn parsing_a_damaged_response_does_not_panic(seed in select(SEEDS), edits in vec((any::<Index>(), 0..128u8), 0..3)) {
            let mut bytes = seed.as_bytes().to_vec();
            for (index, byte) in edits {
                *index.get_mut(&mut bytes) = byte;
            }
            super::responses(&bytes);
        }
    }
}
