//! Translations of the pages and mails for visitors.
//!
//! The code contains the English texts, in the macros [`tr!`], [`tr_html!`] and [`tr_count!`]. Each file in `translations/` maps them to
//! one language, in the format of gettext. The code that handles a request selects a [`Language`], and renders the page within its
//! scope. Outside a scope, and if a translation is missing, texts stay English.

mod fill;
pub mod made_up;
pub mod mails;
mod plural;
pub mod po;
mod preference;

use std::{collections::HashMap, sync::LazyLock};

pub use fill::{fill, fill_html, placeholders};
use plural::PluralRule;

/// The tag and the content of each file.
pub const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

static ALL: LazyLock<Vec<Language>> = LazyLock::new(|| {
    // A test checks that every file can be read.
    let translated = FILES.iter().filter_map(|(tag, file)| Language::read(tag, file).ok());
    [Language::without_texts("en", "English")].into_iter().chain(translated).collect()
});

tokio::task_local! {
    static CURRENT: &'static Language;
}

/// A language with its texts.
#[derive(Debug)]
pub struct Language {
    /// Its tag of BCP 47, such as `de`.
    pub tag: &'static str,
    /// Its name in this language, such as `Deutsch`.
    pub name: String,
    plural: PluralRule,
    /// The translations by their English text, each with all its plural forms.
    texts: HashMap<String, Vec<String>>,
}

impl Language {
    fn without_texts(tag: &'static str, name: &str) -> Self {
        Self { tag, name: name.to_owned(), plural: PluralRule::default(), texts: HashMap::new() }
    }

    /// Reads the file of a language.
    ///
    /// # Errors
    /// The file is invalid, or its header lacks the name of the language or its plural rule.
    pub fn read(tag: &'static str, file: &str) -> Result<Self, po::InvalidFile> {
        let entries = po::parse(file)?;
        let name = po::header(&entries, "X-Language-Name")?.to_owned();
        let plural =
            PluralRule::parse(po::header(&entries, "Plural-Forms")?).ok_or(po::InvalidFile::PluralRule)?;
        let translated =
            entries.into_iter().filter(|entry| !entry.english.is_empty() && entry.is_translated());
        Ok(Self { tag, name, plural, texts: translated.map(|entry| (entry.english, entry.forms)).collect() })
    }

    /// Returns all languages. English is the first.
    #[must_use]
    pub fn all() -> &'static [Self] {
        &ALL
    }

    /// Returns the language with this tag, or else with its longest start: `de` for `de-AT`.
    #[must_use]
    pub fn find(tag: &str) -> Option<&'static Self> {
        let mut starts = std::iter::successors(Some(tag), |tag| Some(tag.rsplit_once('-')?.0));
        starts.find_map(|start| ALL.iter().find(|language| language.tag.eq_ignore_ascii_case(start)))
    }

    /// Returns the first known language of a list in the form of `Accept-Language`, or else `default`, or else English.
    #[must_use]
    pub fn choose(wanted: &str, default: Option<&str>) -> &'static Self {
        preference::ordered(wanted).into_iter().chain(default).find_map(Self::find).unwrap_or(&ALL[0])
    }

    /// Returns the language of the current scope. `None`: pages are not translated.
    #[must_use]
    pub fn current() -> Option<&'static Self> {
        CURRENT.try_with(|language| *language).ok()
    }

    /// Returns the number of plural forms.
    #[must_use]
    pub fn plural_forms(&self) -> usize {
        self.plural.forms
    }
}

/// Runs a function in the scope of a language.
pub fn with_language<T>(language: Option<&'static Language>, render: impl FnOnce() -> T) -> T {
    match language {
        Some(language) => CURRENT.sync_scope(language, render),
        None => render(),
    }
}

/// The same for a future. Tasks that it starts are outside the scope.
pub async fn in_language<T>(language: Option<&'static Language>, render: impl Future<Output = T>) -> T {
    match language {
        Some(language) => CURRENT.scope(language, render).await,
        None => render.await,
    }
}

/// Returns the translation of a text. Use [`tr!`], unless the text comes from a crate that has no translations.
#[must_use]
pub fn translate(english: &str) -> &str {
    let forms = Language::current().and_then(|language| language.texts.get(english));
    forms.and_then(|forms| forms.first()).map_or(english, String::as_str)
}

/// Returns the form of a text for a number. Use [`tr_count!`].
#[must_use]
pub fn translate_count<'a>(one: &'a str, other: &'a str, count: u64) -> &'a str {
    let form = |language: &'static Language| language.texts.get(one)?.get(language.plural.form(count));
    Language::current().and_then(form).map_or(if count == 1 { one } else { other }, String::as_str)
}

/// Translates a text, and inserts values: `tr!("Sign in")`, `tr!("Sign in to {host}", host)` or `tr!("Leave {name}", name = org.name)`.
#[macro_export]
macro_rules! tr {
    ($text:literal $(,)?) => { $crate::translate($text) };
    ($text:literal, $($name:ident $(= $value:expr)?),+ $(,)?) => {
        $crate::fill($crate::translate($text), &[$((stringify!($name), &$crate::value!($name $(= $value)?))),+])
    };
}

/// Like [`tr!`] for values that are HTML. The text itself, and values that are text, are escaped.
#[macro_export]
macro_rules! tr_html {
    ($text:literal, $($name:ident $(= $value:expr)?),+ $(,)?) => {
        $crate::fill_html($crate::translate($text), &[$((stringify!($name), &$crate::value!($name $(= $value)?))),+])
    };
}

/// Translates a text with a number: `tr_count!("{count} day", "{count} days", days)`.
#[macro_export]
macro_rules! tr_count {
    ($one:literal, $other:literal, $count:expr $(,)?) => {
        $crate::fill($crate::translate_count($one, $other, $count as u64), &[("count", &$count)])
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! value {
    ($name:ident) => {
        $name
    };
    ($name:ident = $value:expr) => {
        $value
    };
}
