use std::{collections::BTreeSet, fmt::Write as _};

use pangolin_core::model::{Form, Kind, Shape};
use serde_json::{Value, json};

use super::*;

fn setting(kind: Kind, path: &str) -> &'static Setting {
    Setting::all(kind).iter().find(|setting| setting.path == path).expect(path)
}

#[test]
fn every_field_has_a_description_and_its_own_option() {
    fn check(kind: Kind, path: &str, shape: &Shape) {
        let found = Setting::all(kind).iter().find(|setting| setting.path == path);
        match &shape.form {
            Form::Object(fields) if found.is_none_or(Setting::is_editable) => {
                fields.iter().for_each(|(name, field)| {
                    check(kind, format!("{path}.{name}").trim_start_matches('.'), field)
                });
            }
            form => {
                let found = found.unwrap_or_else(|| panic!("{kind:?} {path} is not described"));
                assert!(
                    found.help.ends_with('.') && !(found.is_editable() && *form == Form::Secret),
                    "{found:?}"
                );
            }
        }
    }
    for kind in Kind::ALL {
        check(*kind, "", kind.shape());
        let mut options = BTreeSet::from([
            "endpoint", "key-file", "ca-file", "socket", "output", "timeout", "org", "message",
        ]);
        for one in Setting::all(*kind).iter().filter(|one| one.is_editable()) {
            assert!(options.insert(&one.option), "{kind:?} has --{} twice: add x-option", one.option);
        }
    }
}

#[test]
fn typed_values_are_read_and_written_again() {
    for (kind, path, text, expected) in [
        (Kind::Target, "enabled", "false", Ok(json!(false))),
        (Kind::Target, "enabled", "", Err("true or false")),
        (Kind::Target, "weight", "70000", Err("1 to 256")),
        (Kind::Target, "publicPort", "", Ok(Value::Null)),
        (Kind::Target, "tlsRoots", "hello", Err("no certificate")),
        (Kind::Target, "tlsRoots", "", Ok(json!([]))),
        (Kind::Resource, "middlewares", "a\nb@file", Ok(json!(["a", "b@file"]))),
        (Kind::Resource, "ports", "{", Err("invalid JSON")),
        (Kind::Site, "local", "[]", Ok(json!([]))),
        (Kind::Cluster, "autopilot.stableMs", "1500ms", Ok(json!(1500))),
        (Kind::Cluster, "autopilot.removeAfterS", "7d", Ok(json!(604_800))),
        (Kind::Cluster, "autopilot.removeAfterS", "99999d", Err("too long")),
        (Kind::Cluster, "autopilot.removeAfterS", "1.5h", Err("1h30m")),
        (Kind::Org, "sessionLimitSeconds", "", Err("invalid time")),
    ] {
        let setting = setting(kind, path);
        match (setting.parse(text), expected) {
            (Ok(value), Ok(expected)) => assert_eq!((&*setting.input.text(&value), value), (text, expected)),
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{path}: {error}"),
            (found, _) => panic!("{path} {text:?}: {found:?}"),
        }
    }
    assert_eq!(setting(Kind::Cluster, "autopilot.removeAfterS").parse("never"), Ok(Value::Null));
    assert_eq!(setting(Kind::Org, "sessionLimitSeconds").parse("unlimited"), Ok(Value::Null));
}

#[test]
fn every_duration_accepts_units() {
    for one in Kind::ALL.iter().flat_map(|kind| Setting::all(*kind)).filter(|one| one.is_editable()) {
        let first = one.help.split(' ').next().unwrap_or_default();
        let is_duration =
            pangolin_core::values::duration::unit(first).is_some() || one.help.contains("in seconds");
        if is_duration && matches!(one.input, Input::Number { .. } | Input::Time(_)) {
            assert!(one.parse("1 Day").is_ok(), "{}: add x-unit", one.path);
        }
    }
    assert_eq!(setting(Kind::Target, "healthCheck.interval").parse("2m"), Ok(json!(120)));
    assert_eq!(setting(Kind::Cluster, "requestLogDays").parse("30"), Ok(json!(30)));
    assert_eq!(setting(Kind::Cluster, "requestLogDays").parse("2w"), Ok(json!(14)));
}

#[test]
fn only_short_times_need_no_unit() {
    for (kind, path, expected) in [
        (Kind::Resource, "access.admitSeconds", true),
        (Kind::Provider, "checkSeconds", true),
        (Kind::Cluster, "autopilot.stableMs", false),
        (Kind::Heartbeat, "intervalSeconds", false),
        (Kind::Cluster, "requestLogDays", false),
    ] {
        assert_eq!(setting(kind, path).needs_unit(), expected, "{path}");
    }
}

#[test]
fn a_value_needs_what_it_depends_on() {
    for (mut patch, path, value, expected) in [
        (json!({}), "tlsRoots", json!(["AQID"]), Some(json!({ "tlsRoots": ["AQID"], "tlsVerify": true }))),
        (json!({}), "tlsRoots", json!([]), Some(json!({ "tlsRoots": [] }))),
        (json!({ "tlsVerify": false }), "tlsRoots", json!(["AQID"]), None),
        (json!({}), "healthCheck", json!(false), Some(json!({ "healthCheck": null }))),
        (json!({ "healthCheck": null }), "healthCheck.path", json!("/"), None),
    ] {
        assert_eq!(setting(Kind::Target, path).set(&mut patch, value).then_some(patch), expected, "{path}");
    }
}

#[test]
fn in_released_bodies_null_keeps_a_value_that_is_needed() {
    for (body, expected) in [
        (json!({ "enabled": null, "pathMatchType": null, "path": null }), json!({ "path": null })),
        (json!({ "healthCheck": { "interval": null } }), json!({ "healthCheck": {} })),
        (json!({ "weight": 2, "settings": { "enabled": null } }), json!({ "weight": 2, "enabled": null })),
    ] {
        assert_eq!(serde_json::from_value::<UpdateTarget>(body).expect("a body").into_patch(), Ok(expected));
    }
    let patch = json!({ "autopilot": { "removeAfterS": null } });
    let body = UpdateAutopilot::from_patch(patch.clone());
    assert_eq!((json!(body), body.into_patch()), (json!({ "removeAfterSeconds": null }), Ok(patch)));
}

#[test]
fn objects_are_named_by_kind_and_id() {
    for text in [
        "cluster",
        "postgres",
        "resource:12",
        "api-key:abc",
        "record-set:*.example.com:MX",
        "dns-provider:example.com",
    ] {
        assert_eq!(text.replace(':', "%3A").parse::<ObjectName>().expect(text).to_string(), text);
    }
    for text in
        ["", "resource", "resource:x", "cluster:1", "restriction:lab:a.example", "record-set:example.com"]
    {
        assert!(text.parse::<ObjectName>().is_err(), "{text}");
    }
}

fn row(setting: &Setting) -> String {
    let how = match &setting.writer {
        Writer::Owner | Writer::Administrator => {
            format!("`--{} {}`", setting.option, setting.value_name.replace('|', "\\|"))
        }
        Writer::Creation => "at creation".to_owned(),
        Writer::Cluster => "by the cluster".to_owned(),
        Writer::Secret => "secret".to_owned(),
        Writer::Command(command) => format!("`pangolinctl {command}`"),
    };
    let mut meaning =
        if matches!(setting.input, Input::Time(_)) { setting.help.clone() } else { setting.hint() };
    if let Input::Choice(all) = &setting.input {
        meaning +=
            &format!(" One of `{}`.", Vec::from_iter(all.iter().map(|(value, _)| &**value)).join("`, `"));
    }
    meaning.extend(setting.if_empty.iter().map(|text| format!(" Empty: {text}.")));
    meaning.extend(
        (setting.writer == Writer::Administrator).then_some(" Needs an administrator of the cluster."),
    );
    let default =
        setting.default.as_ref().filter(|value| value.is_number() || value.is_boolean() || value.is_string());
    let mut default = default.map(|value| Input::Text.text(value)).unwrap_or_default();
    // The schema has the value of an earlier release, which the leader replaces.
    if meaning.contains("It is on unless you switch it off.") {
        default = "true".to_owned();
    }
    format!("| `{}` | {how} | {default} | {meaning} |\n", setting.path)
}

#[test]
fn the_reference_page_lists_all_settings() {
    const MARK: &str = "<!-- The rest of this page is generated. -->\n";
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/settings.md");
    let stored = std::fs::read_to_string(file).expect("the page");
    let mut page = stored.split_inclusive(MARK).next().expect("its introduction").to_owned();
    for kind in ObjectName::kinds() {
        let heading = "| Field | Option | Default | Meaning |\n|---|---|---|---|";
        writeln!(page, "\n## {}\n\n{heading}", kind_word(kind)).expect("a text");
        page.extend(Setting::all(kind).iter().map(row));
    }
    if std::env::var_os("PANGOLIN_UPDATE_OPENAPI").is_some() {
        return std::fs::write(file, page).expect("written");
    }
    assert!(stored == page, "docs/settings.md is outdated: run this test with PANGOLIN_UPDATE_OPENAPI=1");
}
