//! No code decides by searching the product's own sentences, because a rewording would change its behaviour.
//!
//! Words count as our own if the product also writes them somewhere. Only folders named `legacy` can search them, for
//! released formats that have a text instead of data.

use std::path::Path;

use crate::architecture::product_files;

/// The folders with the code of the product.
const FOLDERS: [&str; 9] =
    ["src", "core/src", "host", "control", "clients", "layers", "protocols", "raft", "storage"];

/// The methods of `str` that search.
const SEARCHES: &str = "contains starts_with ends_with strip_prefix strip_suffix split split_once rsplit_once find rfind replace \
    replacen trim_start_matches trim_end_matches";

/// Words that the product writes, but that it searches in something else: the file, and the words.
const ALLOWED: &[(&str, &str)] = &[
    // Errors of libraries and other servers.
    ("clients/connector/src/install/systemd.rs", "systemd "),
    ("clients/pangolinctl/src/args.rs", "error: "),
    ("control/identity/src/mail/mod.rs", "invalid peer certificate"),
    ("control/identity/src/oidc/endpoint.rs", "invalid client"),
    ("core/src/values/toml_error.rs", ", expected "),
    ("core/src/values/toml_error.rs", "missing field "),
    ("src/cluster/admin/sign_in_services.rs", "invalid peer certificate"),
    ("src/watching/alerts/send.rs", "invalid peer certificate"),
    ("storage/src/connection.rs", "invalid peer certificate"),
    // The syntax of rules, times, files and messages between nodes.
    ("clients/pangolinctl/src/import/pangolin/access.rs", " asn "),
    ("clients/pangolinctl/src/import/pangolin/access.rs", " country "),
    ("clients/pangolinctl/src/import/pangolin/access.rs", "allow "),
    ("clients/pangolinctl/src/import/withheld.rs", "deny "),
    ("control/dashboard/src/local_time.rs", " UTC"),
    ("control/dashboard/src/manual/markdown.rs", "\\n## For developers"),
    ("control/dashboard/src/pages/access/conditions.rs", " and "),
    ("control/dashboard/src/pages/access/conditions.rs", " not"),
    ("core/src/access/bans/block_list/line.rs", "deny "),
    ("core/src/edit/pangolin/rules.rs", " net "),
    ("core/src/values/credentials/access_key.rs", "access key id"),
    ("core/src/values/credentials/variables.rs", "export "),
    ("core/src/values/pem.rs", "-----BEGIN "),
    ("core/src/values/pem.rs", "-----END "),
    ("core/src/values/pem.rs", "PRIVATE KEY"),
    ("protocols/peer/src/keys/escrow.rs", "pangolin-keyring-escrow 1"),
    ("protocols/peer/src/keys/keyring_text.rs", "checksum "),
    ("protocols/peer/src/keys/keyring_text.rs", "pangolin-keyring "),
    ("protocols/wire/src/local_clock.rs", " ago"),
    ("src/cluster/membership/check.rs", "could not be tried: "),
    ("src/commands/host.rs", "# Written by pangolinctl."),
    // Doc comments and nouns, from which the names and help texts of settings follow.
    ("protocols/wire/src/settings/description.rs", " Empty: "),
    ("protocols/wire/src/settings/description.rs", " Null: "),
    ("protocols/wire/src/settings/object.rs", " connection"),
    // These only add the name of a file or a node to a message.
    ("clients/pangolinctl/src/dns/import.rs", "line "),
    ("control/api/src/traffic/mod.rs", "node {node}"),
];

/// Returns the code of a file without comments and tests.
pub(crate) fn product_code(file: &str) -> String {
    let code = file
        .split("#[cfg(test)]\nmod ")
        .next()
        .and_then(|code| code.split("#[cfg(test)]\npub(super) mod tests").next())
        .and_then(|code| code.split("\n#[test]").next())
        .unwrap_or_default();
    code.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// Returns the words that code searches, also if they are in a constant: its own, or else one of `constants`.
fn searched_words<'a>(code: &'a str, constants: &'a str) -> Vec<&'a str> {
    let literal = |text: &'a str| text.strip_prefix('"')?.split('"').next();
    let mut found = Vec::new();
    for method in SEARCHES.split_whitespace() {
        for argument in code.split(&format!(".{method}(")).skip(1).map(str::trim_start) {
            let name =
                argument.split(|c: char| !c.is_ascii_uppercase() && c != '_').next().unwrap_or_default();
            let defined_in =
                |code: &'a str| Some(code.split_once(&format!("const {name}: &str ="))?.1.trim_start());
            let constant = || defined_in(code).or_else(|| defined_in(constants));
            let formatted = || argument.strip_prefix("&format!(");
            found.extend(literal(argument).or_else(|| literal(formatted().or_else(constant)?)));
        }
    }
    found.retain(|words| words.contains(' ') && words.matches(char::is_alphabetic).count() >= 3);
    found
}

#[test]
fn only_legacy_code_searches_own_sentences() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = product_files(FOLDERS.map(|dir| root.join(dir)).to_vec());
    files.sort();
    let files: Vec<_> = files
        .iter()
        .map(|(path, file)| (path.strip_prefix(root).expect("below the root"), product_code(file)))
        .collect();
    let all: String = files.iter().map(|(_, code)| code.as_str()).collect();
    let constants: String = all
        .split("const ")
        .skip(1)
        .filter_map(|rest| Some(format!("const {};", rest.split_once(";\n")?.0)))
        .collect();
    let searches: Vec<(&Path, &str)> = files
        .iter()
        .flat_map(|(path, code)| searched_words(code, &constants).into_iter().map(|words| (*path, words)))
        .collect();
    let is_own = |words: &str| {
        let is_constant = constants.contains(&format!("\"{words}\""));
        is_constant
            || all.matches(words).count() > searches.iter().filter(|(_, other)| other.contains(words)).count()
    };
    let mut found: Vec<(&str, &str)> = searches
        .iter()
        .filter(|(path, words)| !path.iter().any(|part| part == "legacy") && is_own(words))
        .map(|(path, words)| (path.to_str().expect("a plain path"), *words))
        .collect();
    found.sort_unstable();
    found.dedup();
    let unused: Vec<_> = ALLOWED.iter().filter(|allowed| !found.contains(allowed)).collect();
    found.retain(|search| !ALLOWED.contains(search));
    assert!(
        found.is_empty(),
        "pass a code, a variant or a field instead of searching these words: {found:#?}"
    );
    assert!(unused.is_empty(), "remove these from ALLOWED: {unused:#?}");
}

/// Returns whether code splits a variable or a field with the name of a sentence into words.
fn splits_sentence(code: &str) -> bool {
    let code: String = code.split_whitespace().collect();
    let names = ["message", "reason", "summary", "cause", "remedy", "hint", "warning"];
    let calls = ["split('')", "split_once('')", "split_whitespace()", "splitn(2,'')", "splitn(3,'')"];
    names.iter().any(|name| calls.iter().any(|call| code.contains(&format!("{name}.{call}"))))
}

#[test]
fn only_legacy_code_splits_sentences_into_words() {
    assert!(splits_sentence("failure.message\n    .split(' ')") && !splits_sentence("rule.split(' ')"));
    // It reads the messages of certificate authorities.
    let allowed = ["src/cluster/leader/issuance/failure.rs"];
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = product_files(FOLDERS.map(|dir| root.join(dir)).to_vec());
    files.retain(|(path, file)| {
        let is_allowed =
            path.iter().any(|part| part == "legacy") || allowed.iter().any(|end| path.ends_with(end));
        !is_allowed && splits_sentence(&product_code(file))
    });
    let found: Vec<_> = files.iter().map(|(path, _)| path).collect();
    assert!(found.is_empty(), "write the sentence from its values instead of changing its words: {found:#?}");
}

#[test]
fn no_public_function_has_a_text_as_its_error() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut found = Vec::new();
    for (path, file) in product_files(FOLDERS.map(|dir| root.join(dir)).to_vec()) {
        let code = product_code(&file);
        let functions = ["pub fn ", "pub async fn "].into_iter().flat_map(|start| code.split(start).skip(1));
        let signatures = functions.filter_map(|rest| rest.split(" {").next());
        let returns_text = |signature: &&str| {
            signature
                .rsplit_once(" -> ")
                .is_some_and(|(_, result)| result.starts_with("Result<") && result.ends_with(", String>"))
        };
        found.extend(
            signatures.filter(returns_text).map(|signature| format!("{}: {signature}", path.display())),
        );
    }
    assert!(found.is_empty(), "return an error type whose variants callers can match: {found:#?}");
}

#[test]
fn each_form_of_a_search_is_found() {
    let constants = "const GONE: &str =\n    \"is gone\";";
    for (code, expected) in [
        (r#"reason.contains("is not a member")"#, Some("is not a member")),
        (
            r#"text.split_once(
" since ")"#,
            Some(" since "),
        ),
        ("remedy.ends_with(GONE)", Some("is gone")),
        (r#"remedy.contains(&format!("use {name}"))"#, Some("use {name}")),
        (r#"path.starts_with("/api/")"#, None),
        (r#"list.split(", ")"#, None),
        ("ids.contains(&id)", None),
    ] {
        assert_eq!(searched_words(code, constants).first().copied(), expected, "{code}");
    }
}

/// Nodes compare the outcomes of commands, so the sentence of a refusal can never be corrected. Those of 0.7 remain.
#[test]
fn apply_gets_no_further_refusals_with_a_sentence() {
    let files = product_files(vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("core/src/state")]);
    let count = |(_, code): &(_, String)| {
        let code = product_code(code);
        ["Refusal::Invalid(", "Refusal::Forbidden(", "(invalid(", " invalid("]
            .map(|call| code.matches(call).count())
            .iter()
            .sum::<usize>()
    };
    let found: usize = files.iter().map(count).sum();
    assert_eq!(
        found, 240,
        "refuse with a variant that has the values, such as a `Fault`; lower this number if you remove one"
    );
}
