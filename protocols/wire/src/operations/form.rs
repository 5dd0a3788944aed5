//! What a form says besides its fields.

use serde::Serialize;
use serde_json::{Value, json};

use super::{Described, Object, declared::to_json};

type Describe = Box<dyn Fn(Option<&Object>) -> Option<Form> + Send + Sync>;

/// A form at a path of the dashboard.
pub struct FormPage {
    /// Parameters are in braces, and have the names of fields.
    pub path: &'static str,
    /// The text of its link in the row of an object. `None`: it needs no object.
    pub verb: Option<&'static str>,
    pub(super) describe: Describe,
}

impl FormPage {
    /// Returns the form. `None`: it needs an object.
    #[must_use]
    pub fn form(&self, object: Option<&Object>) -> Option<Form> {
        (self.describe)(object)
    }
}

/// A line above the button.
#[derive(Clone, Debug)]
pub struct Line {
    /// What the change causes.
    pub text: String,
    /// Whether that can't be undone, or makes the next failure worse.
    pub is_warning: bool,
}

/// The texts of a form, and how its fields differ from those of the command. The methods with the same names explain its parts.
#[derive(Clone, Debug)]
pub struct Form {
    /// The heading.
    pub title: String,
    /// The text of the button.
    pub button: String,
    /// What the next page says, in the past tense.
    pub notice: String,
    /// The sentence below the heading.
    pub introduction: Option<String>,
    /// The name and the path of a page that is linked after that sentence.
    pub link: Option<(&'static str, &'static str)>,
    /// The names and paths of the pages above it, after those of its subject.
    pub parents: Vec<(String, String)>,
    /// What the change causes.
    pub lines: Vec<Line>,
    /// The values that the user can't change.
    pub fixed: Value,
    /// The fields that it omits.
    pub omitted: &'static [&'static str],
    /// Whether its fields start with the values of the object that have their names.
    pub is_filled: bool,
    /// Whether something is lost or stopped.
    pub is_dangerous: bool,
    /// Whether it refuses the key of an existing object.
    pub is_only_new: bool,
    /// What the user must type.
    pub confirmation: Option<String>,
    /// The path of the next page, if that is not the one above it. `{FIELD}` stands for a value of the response.
    pub next: Option<&'static str>,
}

impl Form {
    /// Returns a form whose button repeats its title.
    pub fn new(title: impl Into<String>, notice: impl Into<String>) -> Self {
        let title = title.into();
        Self {
            button: title.clone(),
            title,
            notice: notice.into(),
            introduction: None,
            link: None,
            parents: Vec::new(),
            lines: Vec::new(),
            fixed: json!({}),
            omitted: &[],
            is_filled: true,
            is_dangerous: false,
            is_only_new: false,
            confirmation: None,
            next: None,
        }
    }

    /// Returns the form that removes an object.
    pub fn removal<T: Described>(object: &T) -> Self {
        let noun = T::subject().noun;
        let (initial, rest) = noun.split_at_checked(1).unwrap_or_default();
        let title = format!("Remove the {noun} {}", object.row().name);
        Self::new(title.trim_end(), format!("{}{rest} removed", initial.to_uppercase())).dangerous()
    }

    /// Sets the text of the button: the action and the object.
    #[must_use]
    pub fn button(self, text: impl Into<String>) -> Self {
        Self { button: text.into(), ..self }
    }

    /// Sets the sentence below the heading.
    #[must_use]
    pub fn introduction(self, text: impl Into<String>) -> Self {
        Self { introduction: Some(text.into()), ..self }
    }

    /// Adds a link after that sentence.
    #[must_use]
    pub fn link(self, name: &'static str, path: &'static str) -> Self {
        Self { link: Some((name, path)), ..self }
    }

    /// Adds a page above the form. Cancelling returns to the last one.
    #[must_use]
    pub fn below(mut self, name: impl Into<String>, path: impl Into<String>) -> Self {
        self.parents.push((name.into(), path.into()));
        self
    }

    /// Says what the change causes.
    #[must_use]
    pub fn consequence(mut self, text: impl Into<String>) -> Self {
        self.lines.push(Line { text: text.into(), is_warning: false });
        self
    }

    /// Says what can't be undone, or what makes the next failure worse.
    #[must_use]
    pub fn warning(mut self, text: impl Into<String>) -> Self {
        self.lines.push(Line { text: text.into(), is_warning: true });
        self
    }

    /// Sends a value that the user can't change. A field with this name is not shown.
    #[must_use]
    pub fn fixed(mut self, name: &str, value: impl Serialize) -> Self {
        crate::set_value(&mut self.fixed, name, to_json(&value));
        self
    }

    /// Omits fields.
    #[must_use]
    pub fn without(self, omitted: &'static [&'static str]) -> Self {
        Self { omitted, ..self }
    }

    /// Lets its fields start with their defaults, also for an existing object.
    #[must_use]
    pub fn unfilled(self) -> Self {
        Self { is_filled: false, ..self }
    }

    /// Marks a form with which something is lost or stopped.
    #[must_use]
    pub fn dangerous(self) -> Self {
        Self { is_dangerous: true, ..self }
    }

    /// Refuses the key of an existing object, for an endpoint that would replace it.
    #[must_use]
    pub fn only_new(self) -> Self {
        Self { is_only_new: true, ..self }
    }

    /// Asks the user to type a name.
    #[must_use]
    pub fn confirmed_by(self, name: impl ToString) -> Self {
        Self { confirmation: Some(name.to_string()), ..self }
    }

    /// Sets the next page.
    #[must_use]
    pub fn next(self, path: &'static str) -> Self {
        Self { next: Some(path), ..self }
    }
}
