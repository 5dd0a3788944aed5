//! Output: tables for people, JSON for programs. Nothing is written without escaping its control characters.

use std::io::{IsTerminal as _, Write as _};

use comfy_table::{Cell, Color, ContentArrangement, Table, presets};
use pangolin_core::Timestamp;
use pangolin_wire::Moment;
use serde_json::Value;

use crate::{escape, failure::Failure};

/// The control sequences in tables: the end of a line, green, red, and the default colour.
const WITH_COLOURS: [&str; 4] = ["\n", "\x1b[38;5;10m", "\x1b[38;5;9m", "\x1b[39m"];
/// Columns of a terminal that reports no width, such as a serial console.
const DEFAULT_WIDTH: u16 = 80;

/// Writes a text and a line feed to stdout.
pub(crate) fn line(text: &str) -> Result<(), Failure> {
    write(&escape::except(text, if colours() { &WITH_COLOURS } else { &["\n"] }))
}

/// Replaces the content of the terminal with a text.
pub(crate) fn screen(text: &str) -> Result<(), Failure> {
    // Cursor to the top left, then clear the screen. The text begins in the same line.
    let _ = write!(std::io::stdout().lock(), "\x1b[H\x1b[2J");
    line(text)
}

fn write(text: &str) -> Result<(), Failure> {
    match writeln!(std::io::stdout().lock(), "{text}") {
        Ok(()) => Ok(()),
        // The reader has closed the pipe, as in `pangolinctl … | head`.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => std::process::exit(0),
        Err(error) => Err(Failure::new(format!("can't write the output: {error}"))),
    }
}

/// Writes a remark to stderr, so that it is not part of piped output.
pub(crate) fn remark(text: &str) {
    // If stderr is closed, there is no other place for the text.
    let _ = writeln!(std::io::stderr().lock(), "{}", escape::except(text, &["\n"]));
}

/// Writes a warning of this program to stderr, in the same form as those of the API.
pub(crate) fn warning(text: &str, is_json: bool) {
    match is_json {
        true => remark(&serde_json::json!({ "warnings": [text] }).to_string()),
        false => remark(&format!("warning: {}", escape::line(text))),
    }
}

/// Writes JSON to stdout.
pub(crate) fn json(value: &Value) -> Result<(), Failure> {
    line(&format!("{value:#}"))
}

/// Writes a CSV file to stdout, with its own line ends.
pub(crate) fn csv(file: &str) -> Result<(), Failure> {
    let text = escape::except(file, &["\r\n", "\n"]);
    write(text.strip_suffix('\n').unwrap_or(&text))
}

/// Whether stdout is a terminal.
pub(crate) fn on_terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Whether to use colours (<https://no-color.org>).
fn colours() -> bool {
    on_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Returns a table without lines, with two spaces between columns.
pub(crate) fn table<const N: usize>(
    headings: [&str; N],
    rows: impl IntoIterator<Item = [Cell; N]>,
) -> String {
    table_of(headings.map(str::to_owned).into(), rows.into_iter().map(Vec::from).collect())
}

/// The same for any number of columns.
pub(crate) fn table_of(headings: Vec<String>, rows: Vec<Vec<Cell>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    if on_terminal() {
        table.set_content_arrangement(ContentArrangement::Dynamic);
        if table.width().is_none_or(|width| width == 0) {
            table.set_width(DEFAULT_WIDTH);
        }
    } else {
        table.set_content_arrangement(ContentArrangement::Disabled);
    }
    table.set_header(headings);
    for row in rows {
        table.add_row(row);
    }
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((u16::from(index > 0), 1));
    }
    table.trim_fmt()
}

/// Returns names and values, one pair per line.
pub(crate) fn pairs<'a>(rows: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let rows = Vec::from_iter(rows);
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let lines: Vec<String> = rows.iter().map(|(name, value)| format!("{name:<width$}  {value}")).collect();
    lines.join("\n")
}

/// A cell with a text.
pub(crate) fn cell(text: impl ToString) -> Cell {
    Cell::new(escape::line(&text.to_string()))
}

/// A cell with a state, green if good and red if not.
pub(crate) fn state(text: impl ToString, good: bool) -> Cell {
    let cell = cell(text);
    if !colours() {
        return cell;
    }
    cell.fg(if good { Color::Green } else { Color::Red })
}

/// `yes` or `no`.
pub(crate) fn yes(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

/// The value, or a dash.
pub(crate) fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// The values separated by commas, or a dash.
pub(crate) fn list<T: ToString>(values: &[T]) -> String {
    let texts: Vec<String> = values.iter().map(ToString::to_string).collect();
    if texts.is_empty() { "-".to_owned() } else { texts.join(",") }
}

/// A time in seconds: `2026-11-21 06:49:05Z`.
pub(crate) fn moment(moment: Moment) -> String {
    let text = Moment(Timestamp(moment.0.0 / 1000 * 1000)).to_string();
    text.replace('T', " ").replace(".000Z", "Z")
}

/// Returns a text of the API. In a terminal, its times have the format of [`moment`].
pub(crate) fn sentence(text: &str) -> String {
    if on_terminal() { with_short_times(text) } else { text.to_owned() }
}

/// Returns a text with its times in the format of [`moment`]. Times in commands stay, so that they can be copied.
pub(crate) fn with_short_times(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let mut is_in_command = false;
    let mut follows_option = false;
    for word in text.split_inclusive([' ', '\n']) {
        match short_time(word).filter(|_| !is_in_command && !follows_option) {
            Some(short) => result.push_str(&short),
            None => result.push_str(word),
        }
        is_in_command ^= word.matches('`').count() % 2 == 1;
        follows_option = word.starts_with("--");
    }
    result
}

/// Shortens the time with which a word starts. Returns none if it starts with something else.
fn short_time(word: &str) -> Option<String> {
    const SHAPE: &str = "0000-00-00T00:00:00.000Z";
    let time = word.get(..SHAPE.len())?;
    if time.replace(|letter: char| letter.is_ascii_digit(), "0") != SHAPE {
        return None;
    }
    let seconds = time.split('.').next()?.replace('T', " ");
    Some(format!("{seconds}Z{}", &word[SHAPE.len()..]))
}

/// The JSON value of an enum without quotes: `up`, `http`.
pub(crate) fn word(value: impl serde::Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(Value::String(text)) => text,
        Ok(other) => other.to_string(),
        Err(_) => "?".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_plain_text_with_aligned_columns() {
        let text = table(["ID", "NAME"], [[cell(1), cell("home")], [cell(12), cell("-")]]);
        assert_eq!(text, "ID  NAME\n1   home\n12  -");
    }

    #[test]
    fn the_colours_of_tables_are_not_escaped() {
        let mut table = Table::new();
        table.enforce_styling().add_row([cell("up").fg(Color::Green), cell("down").fg(Color::Red)]);
        let text = table.to_string();
        assert_eq!(escape::except(&text, &WITH_COLOURS), text);
    }

    #[test]
    fn times_in_sentences_are_short_but_those_in_commands_stay() {
        let time = Moment(Timestamp(1_795_243_745_123));
        for (text, expected) in [
            ("banned until LONG", "banned until SHORT"),
            ("since LONG: refused\nLONG, in Köln", "since SHORT: refused\nSHORT, in Köln"),
            ("run `restore LONG now` by LONG.", "run `restore LONG now` by SHORT."),
            ("add --at LONG", "add --at LONG"),
            ("the name \"LONG\" or /LONG", "the name \"LONG\" or /LONG"),
            ("2026-11-21T06:49:05.123é", "2026-11-21T06:49:05.123é"),
        ] {
            let fill = |text: &str| text.replace("LONG", &time.to_string()).replace("SHORT", &moment(time));
            assert_eq!(with_short_times(&fill(text)), fill(expected));
        }
    }

    #[test]
    fn values_are_printed_as_short_text() {
        assert_eq!(list::<u64>(&[]), "-");
        assert_eq!(list(&[1, 2]), "1,2");
        assert_eq!(word(pangolin_core::model::record::Method::H2c), "h2c");
        assert_eq!(moment(Moment(Timestamp(1_795_243_745_123))), "2026-11-21 06:49:05Z");
    }
}
