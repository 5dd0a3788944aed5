//! A kind of object, and the cells with which terminals and pages show one.

use std::fmt::Display;

use pangolin_core::{Slug, model::Kind};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{Field, declared::to_json};
use crate::Moment;

/// A type in responses that people see as an object.
pub trait Described: Serialize + DeserializeOwned + 'static {
    /// Returns what all these objects have in common.
    fn subject() -> Subject;

    /// Returns the cells of this one. All objects must have the same columns.
    fn row(&self) -> Row;

    /// Returns false for a response that says that there is no such object.
    fn exists(&self) -> bool {
        true
    }
}

/// For operations that concern no object.
impl Described for () {
    fn subject() -> Subject {
        Subject::default()
    }

    fn row(&self) -> Row {
        Row::default()
    }
}

/// A kind of object.
#[derive(Clone, Default)]
pub struct Subject {
    /// Its name in sentences, in the singular. No other kind has it.
    pub noun: &'static str,
    /// The heading of its list.
    pub title: &'static str,
    /// The field that identifies an object. `None`: there is at most one.
    pub key: Option<Field>,
    /// The names and paths of the pages above its forms. The last one has its list.
    pub pages: &'static [(&'static str, &'static str)],
    /// What a page says instead of an empty list.
    pub empty: &'static str,
    /// The kind whose main settings `show` adds.
    pub settings: Option<Kind>,
    /// Whether people might expect that `--org` limits its effect, which it doesn't.
    pub ignores_org: bool,
}

/// An object of a response, without its type.
#[derive(Clone, Debug)]
pub struct Object {
    /// Its JSON.
    pub value: Value,
    /// Its cells.
    pub row: Row,
}

impl Object {
    /// Describes an object.
    pub fn of(object: &impl Described) -> Self {
        Self { value: to_json(object), row: object.row() }
    }
}

/// The shape and colour of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// It works.
    Good,
    /// Works, but a part is down.
    Partial,
    /// Works now, but fails if nobody acts.
    Warning,
    /// It fails.
    Bad,
    /// Pending, unused or not checked.
    Waiting,
    /// Turned off on purpose.
    Off,
}

/// The state of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// How urgent it is.
    pub tone: Tone,
    /// One or two words.
    pub word: String,
    /// Why the object has it.
    pub reason: Option<String>,
}

impl State {
    /// Returns a state without a reason.
    pub fn new(tone: Tone, word: impl Display) -> Self {
        Self { tone, word: word.to_string(), reason: None }
    }

    /// Returns the state of an object with an error.
    pub fn failing(error: impl Display) -> Self {
        Self::new(Tone::Bad, "failing").because(error)
    }

    /// Adds the reason.
    #[must_use]
    pub fn because(self, reason: impl Display) -> Self {
        Self { reason: Some(reason.to_string()), ..self }
    }
}

/// What a cell contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CellValue {
    /// Terminals show a dash.
    #[default]
    Nothing,
    /// Words.
    Text(String),
    /// An ID, an address or another value that people copy.
    Code(String),
    /// A quantity.
    Number(u64),
    /// A time.
    Time(Moment),
    /// A state.
    State(State),
}

/// A value, with what only pages show of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cell {
    /// The value.
    pub value: CellValue,
    /// A smaller line below it. Terminals show it after a comma.
    pub note: Option<String>,
    /// The page to which it leads.
    pub link: Option<String>,
    /// The classes of its column: see `control/dashboard/src/table.rs`.
    pub classes: Option<&'static str>,
}

impl Cell {
    /// Returns a cell with words.
    pub fn text(text: impl Display) -> Self {
        text.to_string().into()
    }

    /// Returns a cell with a value that people copy.
    pub fn code(text: impl Display) -> Self {
        CellValue::Code(text.to_string()).into()
    }

    /// Returns a cell with values and commas between them.
    pub fn list(values: impl IntoIterator<Item: Display>) -> Self {
        Vec::from_iter(values.into_iter().map(|value| value.to_string())).join(", ").into()
    }

    /// Returns a cell with a number of seconds in its largest unit.
    pub fn seconds(seconds: impl Into<u64>) -> Self {
        crate::time_text(seconds.into().saturating_mul(1000)).into()
    }

    /// Adds a smaller line.
    #[must_use]
    pub fn note(self, note: impl Display) -> Self {
        Self { note: Some(note.to_string()), ..self }
    }

    /// Lets it lead to a page.
    #[must_use]
    pub fn link(self, address: impl Into<String>) -> Self {
        Self { link: Some(address.into()), ..self }
    }

    /// Sets the classes of its column, such as `wide` or `extra`.
    #[must_use]
    pub fn classes(self, classes: &'static str) -> Self {
        Self { classes: Some(classes), ..self }
    }
}

macro_rules! cells {
    ($($value:ident: $type:ty => $cell:expr,)*) => {$(
        impl From<$type> for Cell {
            fn from($value: $type) -> Self {
                $cell
            }
        }
    )*};
}

cells! {
    value: CellValue => Self { value, ..Self::default() },
    text: String => if text.is_empty() { Self::default() } else { CellValue::Text(text).into() },
    text: &str => text.to_owned().into(),
    text: &String => text.clone().into(),
    name: &Slug => name.as_str().into(),
    is_true: bool => if is_true { "yes" } else { "no" }.into(),
    number: u64 => CellValue::Number(number).into(),
    number: u32 => u64::from(number).into(),
    time: Moment => CellValue::Time(time).into(),
    state: State => CellValue::State(state).into(),
}

impl<T: Into<Self>> From<Option<T>> for Cell {
    fn from(value: Option<T>) -> Self {
        value.map(Into::into).unwrap_or_default()
    }
}

/// Where a cell appears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// In all tables, and in the facts of one object.
    Everywhere,
    /// Only in those facts.
    InFacts,
    /// Only in terminals.
    InTerminals,
    /// Only on pages.
    OnPages,
}

/// A cell with its heading.
#[derive(Clone, Debug)]
pub struct Column {
    /// The heading, as pages show it. Terminals change its case.
    pub heading: &'static str,
    /// The cell.
    pub cell: Cell,
    /// Where it appears.
    pub shown: Shown,
}

/// The cells of an object. On pages, the first one is the heading of its row.
#[derive(Clone, Debug, Default)]
pub struct Row {
    /// The text of its key.
    pub id: String,
    /// Its name in sentences. Commands can use it if the key is a reference.
    pub name: String,
    /// Its organisation. `None`: it belongs to the cluster.
    pub org: Option<Slug>,
    /// The cells.
    pub columns: Vec<Column>,
}

impl Row {
    /// Starts the row of the object with this key, which is also its name. If there is only one object, use `default`.
    pub fn new(id: impl Display) -> Self {
        Self { id: id.to_string(), name: id.to_string(), ..Self::default() }
    }

    /// Sets its name.
    #[must_use]
    pub fn named(self, name: impl Display) -> Self {
        Self { name: name.to_string(), ..self }
    }

    /// Sets its organisation.
    #[must_use]
    pub fn of_org<'a>(self, org: impl Into<Option<&'a Slug>>) -> Self {
        Self { org: org.into().cloned(), ..self }
    }

    fn with(mut self, heading: &'static str, cell: Cell, shown: Shown) -> Self {
        self.columns.push(Column { heading, cell, shown });
        self
    }

    /// Adds a cell that appears everywhere.
    #[must_use]
    pub fn cell(self, heading: &'static str, cell: impl Into<Cell>) -> Self {
        self.with(heading, cell.into(), Shown::Everywhere)
    }

    /// Adds a cell that tables omit.
    #[must_use]
    pub fn fact(self, heading: &'static str, cell: impl Into<Cell>) -> Self {
        self.with(heading, cell.into(), Shown::InFacts)
    }

    /// Adds a cell that pages omit.
    #[must_use]
    pub fn in_terminals(self, heading: &'static str, cell: impl Into<Cell>) -> Self {
        self.with(heading, cell.into(), Shown::InTerminals)
    }

    /// Adds a cell that terminals omit.
    #[must_use]
    pub fn on_pages(self, heading: &'static str, cell: impl Into<Cell>) -> Self {
        self.with(heading, cell.into(), Shown::OnPages)
    }
}
