//! The tables and facts of objects, with the links to their forms.

use maud::{Html, html};
use pangolin_core::Slug;
use pangolin_wire::{
    Failure,
    endpoints::Permission,
    operations::{
        Cell, CellValue, Column, Described, FormPage, ORG, Object, Operation, Row, Shown, State, Subject,
        Tone, fill, text_of,
    },
};

use super::read;
use crate::{
    components::{self, action_link, button_link, pager, primary_link, search_in, time, with_code},
    context::PageContext,
    table::table_of,
    text,
};

/// Reads the objects of a kind, and returns their section: a table, or the facts if there is at most one.
pub(crate) async fn section<T: Described>(ctx: &PageContext) -> Result<Html, Failure> {
    section_of(ctx, &T::subject()).await
}

async fn section_of(ctx: &PageContext, subject: &Subject) -> Result<Html, Failure> {
    let objects = read(ctx, subject, None).await?.objects;
    let id = element_id(subject);
    let only = objects.first().filter(|_| subject.key.is_none());
    let links = html! { span.links id={ "live-" (id) "-links" } {
        @if let Some(object) = only { (actions(ctx, subject, object)) }
        @else { @for (title, address) in forms_without_object(ctx, subject) { (action_link(&address, &title, "")) " " } }
    } };
    let content = match subject.key {
        Some(_) => table_for(ctx, subject, &objects, subject.empty),
        None => html! { div id={ "live-" (id) } {
            @if let Some(object) = only { (facts_of(&format!("{id}-facts"), &object.row)) } @else { p.soft { (subject.empty) } }
        } },
    };
    Ok(components::section(subject.title, links, content))
}

/// Reads the objects of a kind, and returns their table.
pub(crate) async fn whole_table<T: Described>(ctx: &PageContext) -> Result<Html, Failure> {
    let subject = T::subject();
    Ok(table_for(ctx, &subject, &read(ctx, &subject, None).await?.objects, subject.empty))
}

/// Returns the table of objects that the page has read.
pub(crate) fn table<'a, T: Described>(ctx: &PageContext, objects: impl IntoIterator<Item = &'a T>) -> Html {
    let subject = T::subject();
    table_for(ctx, &subject, &Vec::from_iter(objects.into_iter().map(Object::of)), subject.empty)
}

/// The same for one page of the objects whose cells contain the text of [`components::search`].
pub(crate) fn searched_table<T: Described>(ctx: &PageContext, objects: &[T]) -> Html {
    let subject = T::subject();
    let (found, total) = search_in(ctx, objects, |object| searched_text(&object.row()));
    let empty = if objects.is_empty() { subject.empty } else { "Nothing matches the search." };
    html! { (table_for(ctx, &subject, &Vec::from_iter(found.into_iter().map(Object::of)), empty)) (pager(ctx, total)) }
}

/// Returns the buttons that add an object. The last one is the main action of the page.
pub(crate) fn buttons<T: Described>(ctx: &PageContext) -> Html {
    let mut forms = forms_without_object(ctx, &T::subject());
    let main = forms.pop();
    html! {
        @for (title, address) in forms { (button_link(&address, &title)) }
        @if let Some((title, address)) = main { (primary_link(&address, &title)) }
    }
}

fn element_id(subject: &Subject) -> String {
    subject.title.to_lowercase().replace(' ', "-")
}

fn searched_text(row: &Row) -> String {
    let texts = row.columns.iter().flat_map(|Column { cell, .. }| {
        let text =
            if let CellValue::Text(text) | CellValue::Code(text) = &cell.value { Some(text) } else { None };
        text.into_iter().chain(&cell.note).map(String::as_str)
    });
    Vec::from_iter(texts).join(" ")
}

/// Returns the cells of a row in a table. The state is the second one, because small screens show that beside the first.
fn columns_of(object: &Object) -> Vec<&Column> {
    let is_shown = |column: &&Column| matches!(column.shown, Shown::Everywhere | Shown::OnPages);
    let mut columns = Vec::from_iter(object.row.columns.iter().filter(is_shown));
    if let Some(state @ 2..) =
        columns.iter().position(|column| matches!(column.cell.value, CellValue::State(_)))
    {
        columns[1..=state].rotate_right(1);
    }
    columns
}

fn table_for(ctx: &PageContext, subject: &Subject, objects: &[Object], empty: &str) -> Html {
    let heading = |Column { heading, cell, .. }: &Column| match cell.classes {
        Some(classes) => format!("{heading}|{classes}"),
        None => (*heading).to_owned(),
    };
    let has_actions = forms(subject).any(|(_, page)| page.verb.is_some());
    let columns = objects.iter().take(1).flat_map(columns_of).map(heading);
    let columns = Vec::from_iter(columns.chain(has_actions.then(|| "Actions|actions".to_owned())));
    let row = |object: &Object| {
        let cells = columns_of(object).into_iter().map(|column| cell(&column.cell));
        cells.chain(has_actions.then(|| actions(ctx, subject, object))).collect()
    };
    table_of(&element_id(subject), &columns, objects.iter().map(row).collect(), empty)
}

/// Returns the facts of an object that the page has read.
pub(crate) fn facts(id: &str, object: &impl Described) -> Html {
    facts_of(id, &object.row())
}

fn facts_of(id: &str, row: &Row) -> Html {
    let columns = row.columns.iter().filter(|column| column.shown != Shown::InTerminals);
    components::facts(id, columns.map(|column| (column.heading, cell(&column.cell))))
}

fn cell(cell: &Cell) -> Html {
    let value = match &cell.value {
        CellValue::Nothing => html! {},
        CellValue::Text(text) => html! { (text) },
        CellValue::Code(text) => html! { span.code { (text) } },
        CellValue::Number(number) => html! { (text::number(number)) },
        CellValue::Time(at) => time(*at),
        CellValue::State(value) => state(value),
    };
    html! {
        @if let Some(address) = &cell.link { a href=(address) { (value) } } @else { (value) }
        @if let Some(note) = &cell.note { .small { (note) } }
    }
}

/// Returns a state with its reason.
fn state(State { tone, word, reason }: &State) -> Html {
    html! {
        (components::state(*tone, word, None))
        @if let Some(reason) = reason {
            div class=(if *tone == Tone::Bad { "error" } else { "small" }) { (with_code(&text::sentence(reason))) }
        }
    }
}

fn forms(subject: &Subject) -> impl Iterator<Item = (&'static Operation, &'static FormPage)> + use<> {
    Operation::about(subject).flat_map(|operation| operation.forms.iter().map(move |page| (operation, page)))
}

/// Whether the user can make a change to an object of this organisation. The API has the last word.
fn is_allowed(ctx: &PageContext, operation: &Operation, org: Option<&Slug>, is_new: bool) -> bool {
    match operation.endpoint.permission {
        Permission::Administrator | Permission::AdministratorAfterLookup => ctx.can_change(None),
        _ if is_new => ctx.can_change_anything(),
        _ => ctx.can_change(org),
    }
}

/// Returns the title and the address of each form that needs no object, if the user can send it.
fn forms_without_object(ctx: &PageContext, subject: &Subject) -> Vec<(String, String)> {
    let allowed = forms(subject).filter(|(operation, _)| is_allowed(ctx, operation, None, true));
    let link = |(operation, page): (&Operation, &FormPage)| {
        let path = fill(page.path, |name| text::segment(ctx.parameter::<String>(name).unwrap_or_default()));
        let org = if operation.has_parameter(ORG) { ctx.query.get("org") } else { "" };
        Some((page.form(None)?.title, text::address(&path, &[("org", org)])))
    };
    allowed.filter_map(link).collect()
}

/// Returns the links to the forms for an object.
fn actions(ctx: &PageContext, subject: &Subject, object: &Object) -> Html {
    let Row { id, name, org, .. } = &object.row;
    let key = subject.key.as_ref().map(|key| key.name);
    let parameter = |name: &str| match org {
        _ if key == Some(name) => id.clone(),
        Some(org) if name == ORG => org.to_string(),
        _ => ctx.parameter(name).unwrap_or_else(|_| text_of(&object.value[name])),
    };
    let name = if name.is_empty() { format!("the {}", subject.noun) } else { name.clone() };
    let link = |(operation, page): (&Operation, &FormPage)| {
        let verb = page.verb.filter(|_| is_allowed(ctx, operation, org.as_ref(), false))?;
        let path = fill(page.path, |name| text::segment(parameter(name)));
        let in_query = key.filter(|key| !page.path.contains(&format!("{{{key}}}")));
        let query = Vec::from_iter(in_query.map(|key| (key, id.as_str())));
        Some(action_link(&text::address(&path, &query), verb, &name))
    };
    html! { @for link in forms(subject).filter_map(link) { (link) " " } }
}
