//! Writes CSV files (RFC 4180) that are safe to open in a spreadsheet.

use pangolin_core::values::is_layout_control;

/// Without it, Excel does not read the file as UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Returns the start of a file. `headings` has commas between the names of the columns.
#[must_use]
pub fn start(headings: &str) -> String {
    format!("{BYTE_ORDER_MARK}{headings}\r\n")
}

/// Returns a row with its line end.
#[must_use]
pub fn line(values: &[String]) -> String {
    Vec::from_iter(values.iter().map(|value| cell(value))).join(",") + "\r\n"
}

/// Quotes a value. Visitors and users choose much of the text, so nothing in it must start a formula, also if a spreadsheet splits
/// the line at semicolons or tabs.
fn cell(value: &str) -> String {
    let mut text = String::from('"');
    let mut can_start_cell = true;
    for letter in value.chars().map(|letter| if is_layout_control(letter) { ' ' } else { letter }) {
        if can_start_cell && "=+-@＝＋－＠".contains(letter) {
            text.push('\'');
        }
        if letter == '"' {
            text.push('"');
        }
        text.push(letter);
        can_start_cell = letter == ';' || can_start_cell && (letter == '"' || letter.is_whitespace());
    }
    text + "\""
}

#[test]
fn no_value_becomes_a_formula() {
    for (value, expected) in [
        ("/a-b,c=d", r#""/a-b,c=d""#),
        ("=1+1", r#""'=1+1""#),
        ("\t@SUM(A1)", r#"" '@SUM(A1)""#),
        ("/x;-2", r#""/x;'-2""#),
        ("/x;\"+1\r\n", r#""/x;""'+1  ""#),
        ("\u{202e}=1", r#"" '=1""#),
    ] {
        assert_eq!(cell(value), expected);
    }
}
