//! The report of everything that an import does not carry over unchanged.

use std::{collections::BTreeSet, fmt};

use crate::escape;

/// The parts of the report, from the most important one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Unpublished,
    Missing,
    Changed,
    Schema,
}

#[derive(Default)]
pub(super) struct Report(BTreeSet<(Section, String)>);

impl Report {
    pub(super) fn add(&mut self, section: Section, subject: impl fmt::Display, text: impl fmt::Display) {
        self.0.insert((section, escape::line(&format!("{subject}: {text}"))));
    }

    pub(super) fn count(&self, section: Section) -> usize {
        self.0.iter().filter(|(own, _)| *own == section).count()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (section, heading) in [
            (Section::Unpublished, "Resources that are not published"),
            (Section::Missing, "Not imported"),
            (Section::Changed, "Imported with differences"),
            (Section::Schema, "Tables and columns that are missing or not used"),
        ] {
            writeln!(f, "{heading} ({})", self.count(section))?;
            for (_, line) in self.0.iter().filter(|(own, _)| *own == section) {
                writeln!(f, "- {line}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
