//! Lists as tables, which can have groups, and headings that sort them.

use maud::{Html, html};

use super::{
    components::is_empty,
    context::PageContext,
    icons::{EMPTY, glyph},
};

/// The field of the query with the key of the column that sorts a list. A `-` before it reverses the order.
pub(super) const SORT: &str = "sort";

struct Column<'a> {
    name: &'a str,
    class: Option<&'a str>,
    /// The address of the list sorted by this column.
    link: Option<String>,
    /// `ascending` or `descending`, if the list is sorted by it.
    direction: Option<&'static str>,
}

impl<'a> Column<'a> {
    fn of(text: &'a str) -> Self {
        let (name, class) = text.split_once('|').map_or((text, None), |(name, class)| (name, Some(class)));
        Self { name, class, link: None, direction: None }
    }

    /// Adds the link that sorts by it, or that reverses this order.
    fn sorting(self, ctx: &PageContext, key: &str) -> Self {
        let reversed = format!("-{key}");
        let (direction, next) = match ctx.query.get(SORT) {
            _ if key.is_empty() => return self,
            current if current == key => (Some("ascending"), reversed.as_str()),
            current if current == reversed => (Some("descending"), key),
            _ => (None, key),
        };
        Self { direction, link: Some(ctx.address_with(&[(SORT, next), ("offset", "")])), ..self }
    }
}

pub(super) struct Row {
    /// The heading above this row and its neighbours with the same one.
    pub(super) group: Option<String>,
    pub(super) cells: Vec<Html>,
}

/// A list that is kept up to date, or the text `empty`. The first cell names the row. A column is a heading, optionally followed
/// by `|` and classes: `num`, `wide`, `whole`, `extra` (omitted on small screens), or `actions` (without a visible heading).
pub(super) fn table<const N: usize>(
    id: &str,
    columns: [&str; N],
    rows: impl IntoIterator<Item = [Html; N]>,
    empty: &str,
) -> Html {
    table_of(id, &columns, rows.into_iter().map(Vec::from).collect(), empty)
}

/// The same for any number of columns.
pub(super) fn table_of(id: &str, columns: &[impl AsRef<str>], rows: Vec<Vec<Html>>, empty: &str) -> Html {
    let columns = Vec::from_iter(columns.iter().map(|text| Column::of(text.as_ref())));
    render(id, &columns, rows.into_iter().map(|cells| Row { group: None, cells }).collect(), empty)
}

/// Like [`table`], with the key of each column for [`SORT`], or an empty one. The caller sorts the rows.
pub(super) fn sortable_table(
    ctx: &PageContext,
    id: &str,
    columns: &[(&str, &str)],
    rows: Vec<Row>,
    empty: &str,
) -> Html {
    let columns: Vec<_> = columns.iter().map(|(text, key)| Column::of(text).sorting(ctx, key)).collect();
    render(id, &columns, rows, empty)
}

/// The menu that sorts a list on small screens, which show no headings. It belongs into the form with the filters.
pub(super) fn sort_menu(ctx: &PageContext, columns: &[(&str, &str)]) -> Html {
    let current = ctx.query.get(SORT);
    html! {
        select.narrow-only name=(SORT) aria-label="Order" {
            option value="" { "Usual order" }
            @for (text, key) in columns.iter().filter(|(_, key)| !key.is_empty()) {
                @for (value, suffix) in [((*key).to_owned(), ""), (format!("-{key}"), ", reversed")] {
                    option value=(value) selected[value == current] { "By " (Column::of(text).name.to_lowercase()) (suffix) }
                }
            }
        }
    }
}

// Small screens show rows as blocks, which removes the roles that tables have by default.
fn render(id: &str, columns: &[Column<'_>], rows: Vec<Row>, empty: &str) -> Html {
    html! {
        div id={ "live-" (id) } {
            @if rows.is_empty() { @if !empty.is_empty() { p.nothing { (glyph(EMPTY)) (empty) } } } @else {
                table.table.rows role="table" {
                    thead role="rowgroup" { tr role="row" { @for column in columns { (heading(column)) } } }
                    @for group in rows.chunk_by(|one, other| one.group == other.group) {
                        tbody role="rowgroup" data-key=[&group[0].group] {
                            @if let Some(name) = &group[0].group {
                                tr.group role="row" { th role="rowheader" scope="rowgroup" colspan=(columns.len()) { (name) } }
                            }
                            @for Row { cells, .. } in group { (row(columns, cells)) }
                        }
                    }
                }
            }
        }
    }
}

fn heading(column: &Column<'_>) -> Html {
    html! {
        th role="columnheader" scope="col" class=[column.class] aria-sort=[column.direction] {
            @if column.class == Some("actions") { span.hidden { (column.name) } }
            @else if let Some(link) = &column.link { a.sort href=(link) { (column.name) } span.narrow-only { (column.name) } }
            @else { (column.name) }
        }
    }
}

fn row(columns: &[Column<'_>], cells: &[Html]) -> Html {
    html! { tr role="row" {
        @for (position, (cell, Column { name, class, .. })) in cells.iter().zip(columns).enumerate() {
            @if position == 0 { th role="rowheader" scope="row" { (cell) } }
            @else if is_empty(cell) { td.nil.(class.unwrap_or_default()) role="cell" {} }
            @else { td role="cell" class=[class] data-label=[(*class != Some("actions")).then_some(name)] { (cell) } }
        }
    } }
}
