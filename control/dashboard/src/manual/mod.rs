//! The manual of this version. The program passes the files of `docs/`, so a change of them compiles no library again.

mod finding;
pub(super) mod guides;
mod markdown;
mod synonyms;

use std::sync::OnceLock;

use finding::Index;
pub(super) use markdown::{Page, Section};

/// The path of the table of contents. A page adds its name, and a picture its path in `docs/`.
pub(super) const PATH: &str = "/manual";
/// The name of the table of contents.
pub(super) const CONTENTS: &str = "README";

/// The pages and pictures of the manual, by their path in `docs/`.
pub type ManualFiles = &'static [(&'static str, &'static [u8])];

/// Reads the files when somebody first needs them.
pub(super) struct Manual {
    files: ManualFiles,
    pages: OnceLock<Vec<Page>>,
    index: OnceLock<Index>,
}

impl Manual {
    pub(super) fn new(files: ManualFiles) -> Self {
        Self { files, pages: OnceLock::new(), index: OnceLock::new() }
    }

    pub(super) fn page(&self, name: &str) -> Option<&Page> {
        self.pages().iter().find(|page| page.name == name)
    }

    /// Returns a file of `docs/images`.
    pub(super) fn picture(&self, name: &str) -> Option<&'static [u8]> {
        let found = self.files.iter().find(|(path, _)| path.strip_prefix("images/") == Some(name));
        found.map(|(_, bytes)| *bytes)
    }

    /// Returns the sections that fit some words or a question, the best first.
    pub(super) fn find(&self, typed: &str) -> impl Iterator<Item = (&Page, &Section)> {
        let pages = self.pages();
        let found = self.index.get_or_init(|| Index::new(pages)).find(typed);
        found.into_iter().map(|(page, section)| (&pages[page], &pages[page].sections[section]))
    }

    fn pages(&self) -> &[Page] {
        self.pages.get_or_init(|| {
            let read = |&(path, bytes): &(&'static str, &[u8])| {
                Some(Page::read(path.strip_suffix(".md")?, &String::from_utf8_lossy(bytes)))
            };
            self.files.iter().filter_map(read).collect()
        })
    }
}

#[cfg(test)]
mod tests;
