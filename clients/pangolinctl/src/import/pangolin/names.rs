//! Short names and display names within the limits of the cluster.

use std::collections::BTreeSet;

use pangolin_core::{
    Slug,
    edit::blueprint::imported_name,
    values::{SLUG_MAX, TITLE_MAX, is_layout_control},
};

use super::report::{Report, Section};

/// Assigns unique short names to the objects of one kind.
pub(super) struct ShortNames {
    kind: &'static str,
    /// Valid names that are not assigned yet. Shortened names must not displace them.
    reserved: BTreeSet<Slug>,
    used: BTreeSet<Slug>,
}

impl ShortNames {
    pub(super) fn new<'a>(kind: &'static str, all: impl Iterator<Item = &'a str>) -> Self {
        let reserved = all.filter_map(|name| name.parse::<Slug>().ok()).filter(|name| !name.is_number());
        let reserved: BTreeSet<Slug> = reserved.collect();
        Self { kind, used: reserved.clone(), reserved }
    }

    pub(super) fn assign(&mut self, old: &str, report: &mut Report) -> Slug {
        if let Some(name) = old.parse::<Slug>().ok().filter(|name| self.reserved.remove(name)) {
            return name;
        }
        let base = imported_name(self.kind, old);
        let mut number = 1;
        loop {
            let suffix = if number == 1 { String::new() } else { format!("-{number}") };
            let start: String = base.chars().take(SLUG_MAX - suffix.len()).collect();
            if let Some(name) =
                Slug::from_title(&(start + &suffix)).filter(|name| self.used.insert(name.clone()))
            {
                report.add(
                    Section::Changed,
                    format!("{} {old}", self.kind),
                    format!("its short name is now {name}, so scripts must use the new name"),
                );
                return name;
            }
            number += 1;
        }
    }
}

/// Returns a valid display name.
pub(super) fn title(text: Option<&str>, default: &str) -> String {
    let clean = |text: &str| {
        let text: String = text.chars().filter(|c| !is_layout_control(*c)).take(TITLE_MAX).collect();
        text.trim().to_owned()
    };
    text.map(clean).filter(|text| !text.is_empty()).unwrap_or_else(|| clean(default))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_are_valid_and_unique() {
        let long = "a".repeat(40);
        let cases = [
            ("My_Lab", "my-lab-2".to_owned()),
            ("my-lab", "my-lab".to_owned()),
            ("my-lab", "my-lab-3".to_owned()),
            ("42", "site-42".to_owned()),
            ("日本", "site".to_owned()),
            (long.as_str(), "a".repeat(27) + "-e33c"),
            (long.as_str(), "a".repeat(27) + "-e3-2"),
        ];
        let mut names = ShortNames::new("site", cases.iter().map(|case| case.0));
        let mut report = Report::default();
        for (old, expected) in &cases {
            assert_eq!(names.assign(old, &mut report).as_str(), expected);
        }
        assert_eq!(report.count(Section::Changed), cases.len() - 1);
    }
}
