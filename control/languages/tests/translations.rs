//! Compares the files of the languages with the texts in the code. With `PANGOLIN_UPDATE_OPENAPI=1`, this writes `messages.pot`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use pangolin_languages::{FILES, Language, placeholders, po, tr, tr_count, with_language};

/// The code that uses the macros.
const SOURCES: [&str; 2] = ["../web/src", "../languages/src/mails.rs"];
/// The code that chooses the messages of pages.
const HANDLERS: [&str; 2] = ["../web/src/accounts", "../web/src/gate"];
/// The files there whose sentences no visitor reads: they are for the dashboard, identity providers or tests, or stored in sessions.
const ENGLISH_FILES: [&str; 4] = ["confirmation.rs", "provider_logout.rs", "device.rs", "tests.rs"];
/// The edge has no translations. Its pages are translated when they are rendered, so all sentences in this file count.
const EDGE_PAGES: &str = "../../layers/edge/src/page.rs";
const HEADER: &str = r#"# The English texts. To start a language, copy this file to TAG.po, and fill in the header and the translations.
msgid ""
msgstr ""
"Language: \n"
"X-Language-Name: \n"
"Plural-Forms: nplurals=2; plural=(n != 1);\n"
"MIME-Version: 1.0\n"
"Content-Type: text/plain; charset=UTF-8\n"
"Content-Transfer-Encoding: 8bit\n"
"#;

#[derive(Default)]
struct Text {
    plural: Option<String>,
    files: BTreeSet<String>,
}

/// Returns the literal at the start of some code, and the code after it.
fn literal(code: &str) -> Option<(String, &str)> {
    let mut rest = code.trim_start_matches([' ', '\n', ',']).strip_prefix('"')?;
    let mut text = String::new();
    loop {
        let (plain, special) = rest.split_at(rest.find(['"', '\\'])?);
        text += plain;
        rest = match special.split_at_checked(2) {
            Some(("\\\n", after)) => after.trim_start(),
            Some((escape, after)) if escape.starts_with('\\') => {
                text += if escape == "\\n" { "\n" } else { &escape[1..] };
                after
            }
            _ => return Some((text, &special[1..])),
        };
    }
}

/// Returns a file, or all files below a folder.
fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(folder) = fs::read_dir(path) else { return vec![path.to_owned()] };
    folder.flat_map(|file| files(&file.expect("a file").path())).collect()
}

fn collect(path: &Path, texts: &mut BTreeMap<String, Text>) {
    let Ok(code) = fs::read_to_string(path) else { return };
    let mut add = |english: String, plural| {
        let text = texts.entry(english).or_default();
        text.plural = plural;
        text.files.insert(path.to_string_lossy().trim_start_matches("../").to_owned());
    };
    for name in ["tr!(", "tr_html!(", "tr_count!("] {
        for (at, _) in
            code.match_indices(name).filter(|(at, _)| !code[..*at].ends_with(char::is_alphanumeric))
        {
            let (english, rest) = literal(&code[at + name.len()..]).expect("a literal");
            add(english, literal(rest).map(|(plural, _)| plural));
        }
    }
    let mut rest = if path == Path::new(EDGE_PAGES) { code.as_str() } else { "" };
    while let Some((text, after)) = rest.find('"').and_then(|at| literal(&rest[at..])) {
        if text.starts_with(char::is_uppercase) {
            add(text, None);
        }
        rest = after;
    }
}

fn texts() -> BTreeMap<String, Text> {
    let mut texts = BTreeMap::new();
    for path in SOURCES.into_iter().chain([EDGE_PAGES]).flat_map(|path| files(Path::new(path))) {
        collect(&path, &mut texts);
    }
    texts
}

/// Returns the literals outside the macros that start like a sentence: with a capitalised word and another word. Logs and the reasons
/// of changes start in lower case.
fn sentences(code: &str) -> impl Iterator<Item = String> {
    code.match_indices('"').filter_map(|(at, _)| {
        let is_translated =
            ["tr!(", "tr_html!(", "tr_count!("].iter().any(|name| code[..at].trim_end().ends_with(name));
        let (text, _) = literal(&code[at..])?;
        let mut words = text.split(' ');
        let first = words.next()?.trim_end_matches(',');
        let second = words.next()?.trim_end_matches(['.', ',', ':']);
        let is_word = |word: &str| {
            !word.is_empty() && word.chars().all(|letter| letter.is_alphabetic() || letter == '\'')
        };
        let is_capitalised =
            first.starts_with(char::is_uppercase) && first.matches(char::is_uppercase).count() == 1;
        let is_sentence = is_capitalised && is_word(first) && is_word(second);
        (is_sentence && !is_translated).then_some(text)
    })
}

/// Covers the messages that no test can provoke easily, such as those during an outage.
#[test]
fn handlers_have_no_sentence_outside_the_template() {
    assert_eq!(
        Vec::from_iter(sentences(
            r#"f("Try again.", tr!("Sign in"), "signed in", "Firefox", "Basic realm=x")"#
        )),
        ["Try again."]
    );
    let texts = texts();
    let is_plural = |sentence: &String| texts.values().any(|text| text.plural.as_ref() == Some(sentence));
    for path in HANDLERS.into_iter().flat_map(|folder| files(Path::new(folder))) {
        if ENGLISH_FILES.iter().any(|name| path.ends_with(name))
            || path.iter().any(|folder| folder == "tests")
        {
            continue;
        }
        let code = fs::read_to_string(&path).expect("a file");
        let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let code: String =
            code.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("//")).collect();
        assert_eq!(
            sentences(&code).find(|sentence| !is_plural(sentence)),
            None,
            "{} lacks tr!",
            path.display()
        );
    }
}

#[test]
fn the_template_has_the_texts_of_the_code() {
    let quote = |text: &str| format!("\"{}\"", text.replace('"', "\\\"").replace('\n', "\\n"));
    let mut texts = Vec::from_iter(texts());
    texts.sort_by(|(_, one), (_, other)| one.files.first().cmp(&other.files.first()));
    let mut template = HEADER.to_owned();
    for (english, Text { plural, files }) in texts {
        let translation = match plural {
            Some(plural) => format!("msgid_plural {}\nmsgstr[0] \"\"\nmsgstr[1] \"\"", quote(&plural)),
            None => "msgstr \"\"".to_owned(),
        };
        let files = Vec::from_iter(files).join(" ");
        writeln!(template, "\n#: {files}\nmsgid {}\n{translation}", quote(&english)).expect("a text");
    }
    let path = "translations/messages.pot";
    if std::env::var_os("PANGOLIN_UPDATE_OPENAPI").is_some() {
        fs::write(path, &template).expect("a file");
    }
    let is_current = fs::read_to_string(path).is_ok_and(|stored| stored == template);
    assert!(is_current, "{path} is outdated: run PANGOLIN_UPDATE_OPENAPI=1 scripts/test.sh translations::");
}

#[test]
fn translations_have_known_texts_and_their_placeholders() {
    let texts = texts();
    for (tag, file) in FILES {
        let language = Language::read(tag, file).unwrap_or_else(|error| panic!("{tag}.po: {error}"));
        let entries = po::parse(file).expect("a file");
        for entry in entries.iter().filter(|entry| !entry.english.is_empty() && entry.is_translated()) {
            let english = &entry.english;
            let text =
                texts.get(english).unwrap_or_else(|| panic!("{tag}.po: the code has no text {english:?}"));
            let forms = if text.plural.is_some() { language.plural_forms() } else { 1 };
            assert_eq!(entry.forms.len(), forms, "{tag}.po: the number of forms of {english:?}");
            let expected = BTreeSet::from_iter(placeholders(text.plural.as_ref().unwrap_or(english)));
            for form in &entry.forms {
                assert_eq!(
                    BTreeSet::from_iter(placeholders(form)),
                    expected,
                    "{tag}.po: the placeholders of {english:?}"
                );
            }
        }
    }
}

#[test]
fn a_missing_translation_stays_english() {
    let file = r#"
        msgid ""
        msgstr "X-Language-Name: Test\nPlural-Forms: nplurals=2; plural=n > 1;"
        msgid "{count} day"
        msgid_plural "{count} days"
        msgstr[0] "{count} jour"
        msgstr[1] "{count} jours"
        msgid "Done"
        msgstr ""
    "#;
    let language = Box::leak(Box::new(Language::read("xx", file).expect("a language")));
    let render = || format!("{}, {}", tr_count!("{count} day", "{count} days", 0), tr!("Done"));
    assert_eq!([with_language(Some(language), render), render()], ["0 jour, Done", "0 days, Done"]);
}
