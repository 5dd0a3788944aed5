//! `--app`: finds an application in the catalogue of the cluster, and prints what to set in it.

use pangolin_core::{
    ResourceId, Slug,
    values::similar::{similar_name, with_suggestion},
};
use pangolin_wire::{
    ApplicationSetup, Catalogue, CatalogueEntry, SetupStep,
    endpoints::{GetCatalogue, GetSetup},
};

use crate::{escape, failure::Failure, print, session::Session};

/// Returns the entry with this ID or name, in any case.
pub(crate) async fn find(session: &Session, text: &str) -> Result<CatalogueEntry, Failure> {
    let answer = session.call(GetCatalogue).await?;
    let Catalogue { mut applications } = session.parse_exact(&answer)?;
    let text = text.trim();
    let is_meant =
        |entry: &CatalogueEntry| [&entry.id, &entry.name].iter().any(|name| name.eq_ignore_ascii_case(text));
    if let Some(position) = applications.iter().position(is_meant) {
        return Ok(applications.swap_remove(position));
    }
    let ids: Vec<&str> = applications.iter().map(|entry| entry.id.as_str()).collect();
    let hint = format!("It has {}. Other applications need no --app.", ids.join(", "));
    Err(Failure::usage(format!("the catalogue has no application {text:?}"))
        .hint(with_suggestion(similar_name(text, ids.iter().copied()), &hint)))
}

/// Returns the steps of an entry, with the values of a resource.
pub(crate) async fn setup(
    session: &Session,
    resource: ResourceId,
    entry: &CatalogueEntry,
) -> Result<ApplicationSetup, Failure> {
    let id: Slug =
        entry.id.parse().map_err(|error| Failure::new(format!("invalid ID in the catalogue: {error}")))?;
    session.parse_exact(&session.call(GetSetup(resource, id)).await?)
}

/// Returns steps as text. Their lines have no indentation, so that they can be copied.
pub(crate) fn steps(steps: &[SetupStep]) -> String {
    let step = |step: &SetupStep| match &step.lines {
        Some(lines) => format!("{}:\n\n{lines}", escape::line(&step.text)),
        None => format!("{}.", escape::line(&step.text)),
    };
    steps.iter().map(step).collect::<Vec<_>>().join("\n\n")
}

/// Prints the cautions, the steps, and the ways for native apps.
pub(crate) fn print_setup(session: &Session, setup: &ApplicationSetup, entry: &CatalogueEntry, host: &str) {
    let name = &setup.name;
    let mut parts = vec![match setup.steps.is_empty() {
        true => format!("{name} needs no settings for its proxy."),
        false => format!("Now set up {name}.\n\n{}", steps(&setup.steps)),
    }];
    if !setup.clients.is_empty() {
        parts.push(
            "Most apps can't show the cluster's sign-in. If you use one, choose a way for it:".to_owned(),
        );
    }
    parts.extend(setup.clients.iter().map(|client| {
        let opening = client.opening.as_ref().map(|opening| format!(" {opening}.")).unwrap_or_default();
        format!("{}.{opening}\n  {}", client.text, client.command)
    }));
    if entry.oidc.is_some() && setup.oidc_steps.is_empty() {
        parts.push(format!(
            "To sign in to {name} with the accounts of the cluster:\n  pangolinctl access oidc {host} --app {} --members",
            entry.id
        ));
    }
    print::remark(&format!("\n{}\n", parts.join("\n\n")));
    session.warn(&setup.cautions);
}
