//! Tables for the conversion. The readers have further ones.

use serde_json::json;

use super::*;
use crate::{
    model::TargetSpec,
    values::{ResourceId, SiteId},
};

#[test]
fn rules_are_converted_or_refused() {
    for (kind, value, expected) in [
        ("IP", "2001:db8::1", Some("deny net 2001:db8::1")),
        ("cidr", "192.0.2.7/24", Some("deny net 192.0.2.0/24")),
        ("PATH", "admin//*/", Some("deny path /admin/*")),
        ("path", "/a,/my docs", Some("deny path /a%2C/my%20docs")),
        ("COUNTRY", "de", Some("deny country DE")),
        ("country", "ALL", Some("deny net not PRIVATE")),
        ("country_is_not", "DE", Some("deny net PRIVATE; deny country not DE")),
        ("COUNTRY_IS_NOT", "ALL", Some("")),
        ("asn", "AS64496", Some("deny asn 64496")),
        ("asn", "AS0", Some("deny net not PRIVATE")),
        ("method", "post, put", Some("deny method POST,PUT")),
        ("METHOD", "GET", Some("deny method GET and method not HEAD")),
        ("method", "not,GET", None),
        ("method", "not GET", None),
        ("path", "/a?*", None),
        ("path", "/a/**", None),
        ("path", "", None),
        ("country", "DE and path /a", None),
        ("country", "ZZ", None),
        ("country", "all", None),
        ("ip", "not 192.0.2.7", None),
        ("ip", "0.0.0.0/0", None),
        ("region", "150", None),
        ("weather", "rain", None),
    ] {
        let found = convert_rule("deny", kind, value).ok();
        let found = found.map(|rules| rules.join("; ").replace(PRIVATE_NETWORKS, "PRIVATE"));
        assert_eq!(found.as_deref(), expected, "{kind} {value}");
    }
    assert!(convert_rule("block", "ip", "192.0.2.7").is_err());
}

#[test]
fn only_neighbours_with_the_same_action_are_merged() {
    let rules = "deny net ::1; deny net ::2; allow net ::3; allow net not ::4; allow net ::5; allow path /a";
    let mut merged: Vec<String> = rules.split("; ").map(str::to_owned).collect();
    merge_networks(&mut merged);
    assert_eq!(merged.join("; "), rules.replace("; deny net ", ","));
}

#[test]
fn a_check_stores_only_what_differs_from_its_target() {
    for (mut row, request, warning) in [
        (
            json!({ "hcHostname": "Web", "hcPort": 80, "hcScheme": "http", "hcMethod": "GET", "hcStatus": 200, "hcHeaders": [] }),
            Value::Null,
            None,
        ),
        (
            json!({ "hcHostname": "db", "hcPort": "9000", "hcScheme": "https" }),
            json!({ "host": "db", "port": 9000, "tls": true }),
            None,
        ),
        (
            json!({ "hcMethod": "head", "hcStatus": 302, "hcFollowRedirects": 0 }),
            json!({ "method": "HEAD", "status": 302 }),
            None,
        ),
        (json!({ "hcMode": "tcp", "hcPort": 81, "hcStatus": 401 }), json!({ "port": 81 }), None),
        (json!({ "hcHeaders": "[{}]", "hcStatus": 401 }), Value::Null, Some("hcHeaders")),
    ] {
        row["hcEnabled"] = true.into();
        let mut target = TargetSpec::new(ResourceId(0), SiteId(0), "web".to_owned(), 80);
        let warnings = convert_check(&serde_json::from_value(row.clone()).unwrap(), &mut target).unwrap();
        assert_eq!(warnings.first().map(|one| one.field), warning, "{row}");
        assert_eq!(target_entry(target, "home")["health_request"], request, "{row}");
    }
}
