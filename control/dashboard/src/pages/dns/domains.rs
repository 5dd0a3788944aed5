//! Forms that add and remove domains.

use pangolin_core::{Slug, values::typed};
use pangolin_wire::{
    CreateOrg, Domain, Failure,
    endpoints::{DeleteDomain, GetDomain, GetRecordSearch, PutDomain, PutOrg},
};
use serde_json::{Value, json};

use super::{explain, find, form_of, path, records};
use crate::{
    api::invalid,
    content::PageError,
    context::PageContext,
    form::{ChangeForm, Done, Field, Prepared, Submission, file::Object},
    routes::Routes,
    text,
};

/// The name that the form suggests for the first organisation.
const FIRST_ORG: &str = "home";

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/dns/new", |ctx| async {
        Ok(add_domain_form(ctx)
            .await?
            .below("DNS", "/dns")
            .action(|sent| async move { Ok(Done::Go(path(&add(&sent).await?.base_domain))) }))
    });
    routes.form("/dns/{zone}/remove", remove);
}

/// Returns the form that adds a domain, and creates the first organisation if there is none. The caller adds the pages above it.
pub(crate) async fn add_domain_form(ctx: PageContext) -> Prepared {
    let mut orgs = ctx.orgs().await?;
    orgs.retain(|org| ctx.can_change(Some(&org.org_id)) || !ctx.can_change_anything());
    let chosen = orgs.iter().find(|org| org.org_id.as_str() == ctx.query.get("org")).or(orgs.first());
    let org: Slug =
        chosen.map_or(FIRST_ORG, |org| org.org_id.as_str()).parse().map_err(|_| PageError::NotFound)?;
    let is_first = orgs.is_empty();
    let owner = match orgs.len() {
        0 => Some(
            Field::text("org", "Organisation")
                .hint("A short name for the owner of your domains, sites and applications. The organisation is created with the domain.")
                .parsed(|text| typed::short_name(text).map_err(explain))
                .errors_of("orgId"),
        ),
        1 => None,
        _ => Some(Field::select("org", "Organisation", orgs.iter().map(|org| (&org.org_id, org.org_id.as_str())))),
    };
    let name = Field::text("baseDomain", "Domain")
        .placeholder("example.com")
        .hint("A domain that you own, or one name in a domain that someone else manages, such as `app.example.org`.")
        .parsed(|text| {
            let name = typed::host_name(text).and_then(|name| typed::check_domain(&name).map(|()| name));
            name.map_err(explain)
        })
        .errors_of("name")
        .required();
    Ok(ChangeForm::new("Add a domain", &PutDomain(org.clone()))
        .fixed(json!({ "org": org, "isFirstOrg": is_first }))
        .fields([name])
        .fields(owner.map(|field| field.value(&org).required()))
        .consequence("Every node answers DNS queries for the domain, and you can publish applications in it.")
        .consequence(
            "Nothing changes for visitors until you add records at your registrar. The next page shows them.",
        )
        .button("Add the domain")
        .notice("Domain added")
        .action(|sent| async move { add(&sent).await.map(|_| Done::Back) })
        .file(|ctx, body| async move {
            let name = body["baseDomain"].as_str().unwrap_or_default();
            Object::domain(&org_of(&body)?, name).create(&ctx, json!({})).await
        })
        .command(move |command| {
            let command = if is_first { command.run("org create").argument("org") } else { command };
            command.run("domain create").argument("baseDomain").option("--org", "org")
        }))
}

fn org_of(body: &Value) -> Result<Slug, Failure> {
    body["org"]
        .as_str()
        .and_then(|org| org.parse().ok())
        .ok_or_else(|| invalid("org", "choose an organisation"))
}

async fn add(sent: &Submission) -> Result<Domain, Failure> {
    let org = org_of(&sent.body)?;
    if sent.body["isFirstOrg"] == true {
        sent.send_to(PutOrg, (), &CreateOrg { org_id: org.clone(), name: None }).await?;
    }
    sent.send_to(PutDomain(org), (), &json!({ "baseDomain": sent.body["baseDomain"] })).await
}

async fn remove(ctx: PageContext) -> Prepared {
    let domain = find(&ctx).await?;
    let id = domain.domain_id.ok_or(PageError::NotFound)?;
    let (Domain { base_domain: name, org_id: org, .. }, tag) = ctx.get_tagged(GetDomain(id)).await?;
    let sets = ctx.get_with(GetRecordSearch, records::first_page(&name, None)).await?.pagination.total;
    let mut form = form_of(&name, format!("Remove {name}"), &DeleteDomain(id)).dangerous().if_match(tag);
    if domain.resources > 0 {
        let resources = text::count(domain.resources, "application", "applications");
        form = form.warning(format!(
            "The domain has {resources}. You can remove only a domain without applications."
        ));
    }
    if domain.zone == name {
        form = form.consequence(format!(
            "The nodes stop answering for {name}, unless it is also the zone of the cluster."
        ));
        if sets > 0 {
            let sets = text::count(sets, "record set", "record sets");
            form = form.warning(format!(
                "This deletes {sets}, except those that another zone of the cluster contains."
            ));
            form = form.confirmed_by(name.as_str());
        }
    } else {
        form = form.consequence(format!("Its records stay in the zone {}.", domain.zone));
    }
    if domain.delegation_signer.is_some() {
        form = form.warning("The zone is signed. Remove its DS record from the parent zone before you move it to other name servers.");
    }
    let object = Object::domain(&org, &name);
    Ok(form
        .file(move |ctx, _| {
            let object = object.clone();
            async move { object.remove(&ctx).await }
        })
        .notice(format!("Domain {name} removed"))
        .action(|sent| async move { sent.send::<()>().await.map(|()| Done::Go("/dns".to_owned())) })
        .command(move |command| command.run("domain delete").word(&name).with("--org", &org)))
}
