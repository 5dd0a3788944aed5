//! Shows the operations that endpoints declare: see [`pangolin_wire::operations`].
//!
//! A page places the list of a kind of object with one function of `view.rs`. The list has links to all forms of this kind, which
//! `form.rs` builds and serves. If a form needs more, such as a menu of nodes or a page with a secret, its page registers the same path
//! with a function that calls [`form()`] and changes the result.

mod field;
mod form;
mod view;

use pangolin_wire::{
    Failure,
    operations::{ORG, Object, Operation, Output, Subject},
};
use serde_json::{Value, json};

pub(crate) use self::{
    form::{add_other_forms, form},
    view::{buttons, facts, searched_table, section, table, whole_table},
};
use crate::{api::unreadable, context::PageContext};

/// Objects as the API has returned them.
#[derive(Default)]
struct Found {
    objects: Vec<Object>,
    /// The `ETag`, if only one object was requested.
    tag: Option<String>,
}

/// Returns the parameters that the address of the page has for an operation.
fn parameters(ctx: &PageContext, operation: &Operation) -> Value {
    let names = operation.fields.iter().map(|field| field.name).chain([ORG]);
    let found = names.filter_map(|name| Some((name, ctx.parameter::<String>(name).ok()?)));
    let is_used = |name: &str| name != ORG || operation.has_parameter(ORG);
    let mut values = json!({});
    for (name, text) in found.filter(|(name, _)| is_used(name)) {
        values[name] = text.into();
    }
    values
}

/// Reads the objects of a kind. With a key, it prefers the operation that returns only this one.
async fn read(ctx: &PageContext, subject: &Subject, key: Option<&str>) -> Result<Found, Failure> {
    let readers = Operation::about(subject).filter_map(|operation| match &operation.output {
        Output::Table(read) | Output::Facts(read) if operation.endpoint.method.is_safe() => {
            Some((operation, read))
        }
        _ => None,
    });
    let usable = readers.filter(|(operation, _)| key.is_some() || operation.key().is_none());
    let Some((operation, read)) = usable.min_by_key(|(operation, _)| operation.key().is_none()) else {
        return Ok(Found::default());
    };
    let mut values = parameters(ctx, operation);
    if let Some(field) = operation.key() {
        values[field.name] = key.into();
    }
    let (data, tag) = ctx.get_whole(&operation.request(&values).uri).await?;
    Ok(Found { objects: read(&data).map_err(unreadable)?, tag: tag.filter(|_| operation.key().is_some()) })
}
