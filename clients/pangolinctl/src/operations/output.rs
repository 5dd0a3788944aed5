//! Prints the responses of operations, and the cells of objects.

use pangolin_wire::{
    ClientResponse,
    operations::{Cell, CellValue, Column, Operation, Output, Row, Shown, Tone},
};

use super::Call;
use crate::{
    escape,
    failure::Failure,
    print,
    session::{Session, unknown_values},
    settings,
};

impl Call {
    /// Prints the data of a response as JSON, or as the operation declares it.
    pub(crate) fn print(&self, session: &Session, answer: &ClientResponse) -> Result<(), Failure> {
        if session.is_json() {
            return session.done(answer);
        }
        let data = escape::texts(&answer.data);
        let text = match &self.operation.output {
            Output::Message => Ok(answer.message.clone()),
            Output::Text(write) => write(&answer.message, &data),
            Output::Table(read) => read(&data).map(|objects| {
                let rows = Vec::from_iter(objects.into_iter().map(|object| object.row));
                if rows.is_empty() { self.nothing() } else { table(&rows) }
            }),
            Output::Facts(read) => read(&data).map(|objects| {
                let Some(object) = objects.first() else { return self.nothing() };
                let all = facts(&object.row);
                let all = all.iter().map(|(name, text)| (name.as_str(), text.clone()));
                match self.operation.subject.settings {
                    Some(kind) => settings::show(kind, &answer.data, Vec::from_iter(all), &["name"]),
                    None => print::pairs(all),
                }
            }),
        };
        print::line(&text.unwrap_or_else(|_| unknown_values(answer)))?;
        if let Some(remark) = self.operation.remark {
            print::remark(remark);
        }
        Ok(())
    }

    /// Says that there is no object, and which command adds one.
    fn nothing(&self) -> String {
        let subject = &self.operation.subject;
        let (group, _) = self.operation.words.rsplit_once(' ').unwrap_or_default();
        let adds = |operation: &&Operation| {
            let (other, verb) = operation.words.rsplit_once(' ').unwrap_or_default();
            other == group && ["add", "create", "set", "open", "trust", "crowdsec"].contains(&verb)
        };
        match Operation::about(subject).find(adds) {
            Some(add) => format!("there is no {}: add one with `pangolinctl {}`", subject.noun, add.words),
            None => format!("there is no {}", subject.noun),
        }
    }
}

/// Returns a table of objects.
pub(crate) fn table(rows: &[Row]) -> String {
    let is_shown = |column: &&Column| matches!(column.shown, Shown::Everywhere | Shown::InTerminals);
    let cell = |column: &Column| match &column.cell.value {
        CellValue::State(state) if !matches!(state.tone, Tone::Waiting | Tone::Off) => {
            print::state(text(&column.cell), state.tone == Tone::Good)
        }
        _ => print::cell(text(&column.cell)),
    };
    let columns = rows.iter().take(1).flat_map(|row| &row.columns);
    let headings = columns.filter(is_shown).map(|column| column.heading.to_uppercase());
    let rows = rows.iter().map(|row| row.columns.iter().filter(is_shown).map(cell).collect());
    print::table_of(headings.collect(), rows.collect())
}

/// Returns the names and texts of all cells of an object.
fn facts(row: &Row) -> Vec<(String, String)> {
    let columns = row.columns.iter().filter(|column| column.shown != Shown::OnPages);
    columns.map(|column| (column.heading.to_lowercase(), text(&column.cell))).collect()
}

fn text(cell: &Cell) -> String {
    let value = match &cell.value {
        CellValue::Nothing => "-".to_owned(),
        CellValue::Text(text) | CellValue::Code(text) => text.clone(),
        CellValue::Number(number) => number.to_string(),
        CellValue::Time(time) => print::moment(*time),
        CellValue::State(state) => match &state.reason {
            Some(reason) => format!("{}: {}", state.word, print::sentence(reason)),
            None => state.word.clone(),
        },
    };
    match &cell.note {
        Some(note) => format!("{value}, {note}"),
        None => value,
    }
}
