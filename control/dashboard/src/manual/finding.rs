//! Ranks the sections of the manual for some words or a question, with BM25: rare words count most, and short sections more than
//! long ones. A word counts more in a heading, and in the line of the table of contents that leads to the section.
//! An everyday word also finds the term of the manual, such as "node" for "server".

use std::collections::{BTreeMap, BTreeSet};

use pangolin_core::values::sort;

use super::{CONTENTS, Page, synonyms::SYNONYMS};

/// Most sections for one search.
const FOUND_MAX: usize = 6;
/// Most of them from one page, so that one wrong guide does not fill the list.
const OF_PAGE_MAX: usize = 2;
/// Further words of a search are ignored.
const WORDS_MAX: usize = 16;

/// The weights of a word in each place. However often it is in the text, that adds less than `IN_TEXT`.
const IN_HEADING: f32 = 1.5;
const IN_CONTENTS: f32 = 2.5;
const IN_TITLE: f32 = 0.6;
const IN_TEXT: f32 = 2.0;
/// The share of its weight that a synonym has.
const AS_SYNONYM: f32 = 0.8;
/// The usual number of words in a section.
const USUAL_LENGTH: f32 = 90.0;

/// Words of questions that say nothing about their subject.
const FILLERS: &str = "a about an and are as at be by can could did do does for from get how i if in is it its me my of on or should so \
    t that the their there this to want was we what when where which who why will with you your";

/// The positions of a page, and of a section in it.
type Position = (usize, usize);

/// The weight of each stem in the sections that have it.
pub(super) struct Index {
    weights: BTreeMap<String, BTreeMap<Position, f32>>,
    section_count: usize,
}

impl Index {
    pub(super) fn new(pages: &[Page]) -> Self {
        let contents = pages.iter().filter(|page| page.name == CONTENTS).flat_map(|page| &page.links);
        let mut index = Self { weights: BTreeMap::new(), section_count: 0 };
        for (page_number, page) in pages.iter().enumerate().filter(|(_, page)| page.name != CONTENTS) {
            for (number, section) in page.sections.iter().enumerate() {
                let position = (page_number, number);
                let lines = contents.clone().filter(|link| link.address == section.address);
                let described: Vec<&str> = lines.map(|link| link.context.as_str()).collect();
                index.add_names(position, &section.heading, IN_HEADING);
                index.add_names(position, &described.join(" "), IN_CONTENTS);
                index.add_names(position, page.title(), IN_TITLE);
                index.add_text(position, &section.text);
                index.section_count += 1;
            }
        }
        index
    }

    fn add(&mut self, position: Position, stem: String, weight: f32) {
        *self.weights.entry(stem).or_default().entry(position).or_default() += weight;
    }

    fn add_names(&mut self, position: Position, names: &str, weight: f32) {
        for stem in stems(names).collect::<BTreeSet<_>>() {
            self.add(position, stem, weight);
        }
    }

    fn add_text(&mut self, position: Position, text: &str) {
        let mut counts: BTreeMap<String, f32> = BTreeMap::new();
        for stem in stems(text) {
            *counts.entry(stem).or_default() += 1.0;
        }
        let length: f32 = counts.values().sum();
        for (stem, count) in counts {
            self.add(position, stem, IN_TEXT * count / (count + 0.6 + 0.6 * length / USUAL_LENGTH));
        }
    }

    /// Returns the best sections. Each has at least a third of the words.
    pub(super) fn find(&self, typed: &str) -> Vec<Position> {
        let typed: BTreeSet<String> = stems(typed).take(WORDS_MAX).collect();
        let mut scores: BTreeMap<Position, (f32, usize)> = BTreeMap::new();
        for (position, added) in typed.iter().flat_map(|stem| self.scores(stem)) {
            let (score, matches) = scores.entry(position).or_default();
            *score += added;
            *matches += 1;
        }
        let mut found: Vec<_> =
            scores.into_iter().filter(|(_, (_, matches))| 3 * matches >= typed.len()).collect();
        // The bits of positive numbers have the same order as the numbers.
        sort::by_key(&mut found, |(_, (score, matches))| !(score * *matches as f32).to_bits());
        let mut counts: BTreeMap<usize, usize> = BTreeMap::new();
        let has_room = |(page, _): &Position| {
            let count = counts.entry(*page).or_default();
            *count += 1;
            *count <= OF_PAGE_MAX
        };
        found.into_iter().map(|(position, _)| position).filter(has_room).take(FOUND_MAX).collect()
    }

    /// Returns what a word adds to each section that has it or a synonym. The best of these counts.
    fn scores(&self, stem: &str) -> BTreeMap<Position, f32> {
        let rows = SYNONYMS.iter().filter(|(typed, _)| stems(typed).any(|known| known == stem));
        let mut words: Vec<(String, f32)> =
            rows.flat_map(|(_, terms)| stems(terms)).map(|term| (term, AS_SYNONYM)).collect();
        let own = if words.is_empty() { self.completed(stem) } else { stem };
        words.push((own.to_owned(), 1.0));
        let mut scores: BTreeMap<Position, f32> = BTreeMap::new();
        for (word, share) in words {
            let Some(sections) = self.weights.get(&word) else { continue };
            let rarity = (self.section_count as f32 / sections.len() as f32).ln_1p();
            for (position, weight) in sections {
                let score = scores.entry(*position).or_default();
                *score = score.max(share * rarity * weight);
            }
        }
        scores
    }

    /// A word that is not complete yet stands for the first stem that starts with it.
    fn completed<'a>(&'a self, stem: &'a str) -> &'a str {
        match self.weights.range(stem.to_owned()..).next() {
            Some((known, _)) if known.starts_with(stem) => known,
            _ => stem,
        }
    }
}

fn stems(text: &str) -> impl Iterator<Item = String> {
    static IGNORED: std::sync::LazyLock<BTreeSet<&str>> =
        std::sync::LazyLock::new(|| FILLERS.split_whitespace().collect());
    let words = text.split(|letter: char| !letter.is_alphanumeric()).map(str::to_lowercase);
    words.filter(|word| !word.is_empty() && !IGNORED.contains(word.as_str())).map(stem)
}

/// Removes the endings of English words, so that "removing", "removed" and "removes" find "remove".
fn stem(mut word: String) -> String {
    for ending in ["s", "ing", "ed", "e", "y", "i"] {
        let rest = word.strip_suffix(ending).filter(|rest| rest.len() >= 3);
        word.truncate(rest.map_or(word.len(), str::len));
    }
    if matches!(word.as_bytes(), [_, _, .., before, last] if before == last && last.is_ascii_lowercase()) {
        word.pop();
    }
    word
}

#[test]
fn forms_of_a_word_have_one_stem() {
    for forms in ["remove removes removed removing", "ban bans banned", "proxy proxies", "address addresses"]
    {
        assert_eq!(stems(forms).collect::<BTreeSet<_>>().len(), 1, "{forms}");
    }
}
