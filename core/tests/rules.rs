//! Access rules mean what they say: each word is used or rejected, and no spelling of a path avoids a rule.

use std::time::Duration;

use pangolin_core::{
    HostName, Timestamp,
    access::{Access, AccessPolicy, check_access, rule_warnings},
    model::rules::{ParsedRule, Rule, print_rule, rule_to_store},
    samples,
};
use proptest::prelude::*;

#[test]
fn rules_are_printed_as_they_are_understood() {
    // The level is the first one at which all nodes understand the rule in this way.
    for (typed, printed) in [
        ("10  DENY country NOT de, at", "deny country not DE,AT"),
        ("10 allow net 10.0.0.0/8 192.0.2.7", "allow net 10.0.0.0/8,192.0.2.7/32"),
        ("10 pass asn AS64496 AND method post", "pass asn 64496 and method POST"),
        ("10 off path /my docs/*", "off path /my%20docs/*"),
        (
            "10 deny time Fri-Mon,wed 8:00-18:30 europe/berlin",
            "deny time mon,wed,fri-sun 08:00-18:30 Europe/Berlin",
        ),
        ("10 deny", "deny"),
        ("10 deny net not 192.0.2.0/24", "deny net not 192.0.2.0/24"),
        ("10 deny net ::ffff:192.0.2.7", "deny net 192.0.2.7/32"),
        ("10 allow Device", "allow device"),
        ("10 deny device NOT and method PUT", "deny device not and method PUT"),
        ("10 deny method not GET", "deny method not GET"),
        ("10 deny path not /public/*", "deny path not /public/*"),
        ("10 deny path /a/*, /b/* /c/*", "deny path /a/*,/b/*,/c/*"),
        ("10 deny path /my%20docs/*", "deny path /my%20docs/*"),
        ("10 deny time sat-sun 00:00-24:00 UTC", "deny time sat-sun 00:00-24:00 UTC"),
        ("10 deny time mon-sun 06:00-06:00 UTC", "deny time daily 06:00-06:00 UTC"),
        ("10 deny time not mon-fri 08:00-18:00 UTC", "deny time not mon-fri 08:00-18:00 UTC"),
    ] {
        let stored = rule_to_store(typed).expect(typed);
        assert_eq!(print_rule(&stored), Some((10, printed.to_owned())), "{typed}");
        assert_eq!(rule_warnings(&stored), [""; 0], "{typed}");
    }
}

#[test]
fn words_that_would_be_ignored_are_rejected() {
    let many = format!("10 deny path {}", ["/a"; 21].join(","));
    for (rule, remedy) in [
        ("10 deny path /admin/* or path /api/*", "unexpected word \"or\""),
        ("10 deny not device", "write `not` after the kind"),
        ("10 deny method PUT device", "unexpected word \"device\""),
        ("10 allow device phone", "without a value"),
        ("10 deny path /admin/* method POST", "unexpected word \"method\""),
        ("10 deny net 10.0.0.0/8 path /a", "join conditions with `and`"),
        ("10 deny not net 10.0.0.0/8", "write `not` after the kind"),
        ("10 deny method not", "unexpected word \"not\""),
        ("10 deny method GET/POST", "separate methods with commas"),
        ("10 deny country DE or AT", "unexpected word \"or\""),
        ("10 deny country UK", "use GB"),
        ("10 deny country no DE", "NO for Norway"),
        ("10 deny country EU", "ISO 3166-1"),
        ("10 deny net ,", "write a kind and a value"),
        ("10 deny path /a and", "write a kind and a value"),
        ("10 deny path /index.php?page=admin", "only the part before it"),
        ("10 deny path /#/admin", "only the part before it"),
        ("10 deny path /a/*,b/*", "begin each path with a slash"),
        ("10 deny path /a/*|/b/*", "separate them with commas"),
        ("10 allow path /docs/*.html without /docs/secret.html", "write a space as %20"),
        ("10 deny path /a.php && /b.php", "write a space as %20"),
        ("10 deny path /setup.php POST", "write a space as %20"),
        ("10 deny path /c.php;/d.php", "separate them with commas"),
        ("10 deny path /a/**", "use one *"),
        ("10 deny path /a/../b", "without . and .."),
        ("10 deny path /%00", "control characters"),
        ("10 deny time mon 24:00-06:00 UTC", "invalid hours"),
        (&many, "at most 20"),
    ] {
        let error = rule_to_store(rule).expect_err(rule).to_string();
        assert!(error.starts_with("rule 10: ") && error.contains(remedy), "{rule}: {error}");
    }
}

#[test]
fn stored_rules_that_match_less_than_they_seem_to_have_a_warning() {
    for (rule, warning) in [
        ("10 deny path /admin/", "write /admin/*"),
        ("10 allow path /public/", "write /public/*"),
        ("10 deny path /admin", "write /admin/*"),
        ("10 deny path /wp-admin*", "write /wp-admin*/*"),
        ("10 deny path /", "write /*"),
        ("10 deny path /users/{id}/*", "only * stands for other text"),
        ("10 deny path /wp-login.php,xmlrpc.php", "one path with a comma"),
        ("10 allow net 192.0.2.7/2", "means all of 192.0.0.0/2"),
        ("10 deny method PSOT", "PSOT is not a usual method"),
        ("10 deny path /a/* and path /b/*", "list the values with commas"),
        // Only version 0.2.0 has stored these.
        ("10 deny net not 192.0.2.0/24", "`not` is no longer ignored"),
        ("10 deny path /a/*,/b/*", "each path of the list now matches"),
        ("10 deny time sat 00:00-00:00 UTC", "24 hours"),
        ("10 deny country UK", "has a mistake"),
        ("10 deny path /xmlrpc.php", ""),
        ("10 allow path /health", ""),
        ("10 off country UK", ""),
    ] {
        let found = rule_warnings(rule).join("\n");
        assert!(found.contains(warning) && found.is_empty() == warning.is_empty(), "{rule}: {found}");
    }
}

/// Checks a request without credentials to a resource with these stored rules.
fn check(rules: &[String], public: bool, path: &str) -> Access {
    let rules = rules.iter().map(|rule| ParsedRule::stored(rule).expect("a rule").rule).collect();
    let policy =
        AccessPolicy { rules, public, isolated_grace: Some(Duration::ZERO), ..AccessPolicy::default() };
    let host: HostName = "wiki.example".parse().expect("a host");
    check_access(&policy, &samples::request(&host, path, Timestamp(0))).access
}

#[test]
fn a_stored_rule_with_a_mistake_opens_nothing_new() {
    for (rule, public, path, expected) in [
        ("1 allow path /* except /admin/*", false, "/admin/users", Access::Deny),
        ("1 allow method not POST;GET", false, "/", Access::Deny),
        ("1 deny path /admin/* or path /api/*", true, "/api/x", Access::Deny),
        // These work as in version 0.2.0.
        ("1 allow path /my file.pdf", false, "/my%20file.pdf", Access::Allow(None)),
        ("1 deny path /my time sheets/*", true, "/my%20time%20sheets/1", Access::Deny),
    ] {
        assert_eq!(check(&[rule.to_owned()], public, path), expected, "{rule}");
    }
}

#[test]
fn the_work_for_one_request_is_limited() {
    let hundred = |pattern: String| (0..100).map(|n| format!("{n} deny path {pattern}")).collect::<Vec<_>>();
    let usual = hundred((0..20).map(|n| format!("/folder-{n}/*")).collect::<Vec<_>>().join(","));
    for (rules, path, expected) in [
        (&usual, "/a".repeat(128), Access::Allow(None)),
        (&usual, "/a%2Fb;c".repeat(100), Access::Deny),
        (&usual, format!("/x/{}?{}", "a".repeat(8189), "b".repeat(9000)), Access::Allow(None)),
        (&hundred("/*/*.php".to_owned()), "/a".repeat(30), Access::Allow(None)),
        (&usual, "/a".repeat(129), Access::TooLong),
        (&usual, format!("/{}", "a".repeat(8192)), Access::TooLong),
        (&hundred(format!("/*{}/b", "/a".repeat(480))), "/a".repeat(4000), Access::TooLong),
        (&hundred(format!("/*{}/b", "/a".repeat(60))), "/a".repeat(128), Access::TooLong),
        (&hundred("/*b*".to_owned()), format!("/{}", "a".repeat(8000)), Access::TooLong),
        (&Vec::new(), "/a".repeat(10_000), Access::Allow(None)),
    ] {
        assert_eq!(check(rules, true, &path), expected, "{:?} {}", rules.first(), &path[..20]);
    }
}

/// What a service can do with a path before it routes it.
#[derive(Clone, Copy, Debug)]
enum Step {
    Decode,
    CutParameters,
    Backslashes,
    MergeSlashes,
    ResolveDots,
    LowerCase,
    TrimDots,
}

impl Step {
    fn apply(self, path: &str) -> String {
        let each = |change: fn(&str) -> &str| path.split('/').map(change).collect::<Vec<_>>().join("/");
        match self {
            Self::Decode => {
                [("%2f", "/"), ("%5c", "\\"), ("%2e", "."), ("%3b", ";"), ("%61", "a"), ("%25", "%")]
                    .iter()
                    .fold(path.to_owned(), |path, (from, to)| path.replace(from, to))
            }
            Self::CutParameters => each(|segment| segment.split(';').next().unwrap_or_default()),
            Self::Backslashes => path.replace('\\', "/"),
            Self::MergeSlashes => path.replace("//", "/"),
            Self::LowerCase => path.to_lowercase(),
            Self::TrimDots => each(|segment| segment.trim_end_matches('.')),
            Self::ResolveDots => {
                let mut kept = Vec::new();
                for segment in path.split('/').skip(1).filter(|segment| *segment != ".") {
                    match segment {
                        ".." => kept.truncate(kept.len().saturating_sub(1)),
                        _ => kept.push(segment),
                    }
                }
                format!("/{}", kept.join("/"))
            }
        }
    }
}

fn is_glob_match(pattern: &[&str], path: &[&str]) -> bool {
    match pattern {
        [] => path.is_empty(),
        ["*", rest @ ..] => (0..=path.len()).any(|skipped| is_glob_match(rest, &path[skipped..])),
        [first, rest @ ..] => path.first() == Some(first) && is_glob_match(rest, &path[1..]),
    }
}

fn is_match(pattern: &str, path: &str) -> bool {
    let [pattern, path] =
        [pattern, path].map(|text| text.split('/').filter(|part| !part.is_empty()).collect::<Vec<_>>());
    is_glob_match(&pattern, &path)
}

const PATTERN: &str = r"(/(a|b|\*)){1,3}";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pangolin_test_support::usually_a_quarter(5000)))]

    #[test]
    fn no_service_reads_an_admitted_path_as_a_closed_one(
        pattern in PATTERN,
        path in r"/(a|a|b|b|A|/|/|/|/|\.|\.\.|;|\\|%2f|%5c|%2e|%3b|%61|%252f|%252e){0,7}",
        steps in prop::collection::vec(prop::sample::select(vec![
            Step::Decode, Step::CutParameters, Step::Backslashes, Step::MergeSlashes, Step::ResolveDots, Step::LowerCase,
            Step::TrimDots,
        ]), 0..5),
        decodes_at in any::<prop::sample::Index>(),
    ) {
        // Each service decodes a path at least once.
        let mut steps = steps;
        steps.insert(decodes_at.index(steps.len() + 1), Step::Decode);
        let read = steps.iter().fold(path.clone(), |path, step| step.apply(&path));
        let rule = |action| [format!("1 {action} {pattern}")];
        let is_admitted = |action, public| check(&rule(action), public, &path) == Access::Allow(None);
        let closing = match is_match(&pattern, &read) {
            true => [("deny path", true), ("allow path not", false)],
            false => [("deny path not", true), ("allow path", false)],
        };
        for (action, public) in closing {
            prop_assert!(!is_admitted(action, public), "{action} {pattern} admits {path}, read as {read}");
        }
    }
}

proptest! {
    #[test]
    fn plain_paths_match_exactly(pattern in PATTERN, path in "(/{1,2}[abc]){0,5}/") {
        let expected = if is_match(&pattern, &path) { Access::Deny } else { Access::Allow(None) };
        prop_assert_eq!(check(&[format!("1 deny path {pattern}")], true, &path), expected);
    }

    #[test]
    fn a_printed_rule_is_printed_in_the_same_way_again(
        text in "1 (deny|off)( (net|path|method|country|time|not|and|/a/\\*|/b c|,|10.1.2.3/8|DE|mon 8:00-24:00 UTC)){0,5}",
    ) {
        if let Ok(rule) = text.parse::<Rule>() {
            let printed = rule.to_string();
            prop_assert_eq!(printed.parse::<Rule>().map(|rule| rule.to_string()), Ok(printed));
        }
    }
}
