//! Finds objects by the names that users type: `home`, `lab/home`, `wiki`, `https://wiki.example.com/`, `ada@example.com`,
//! `7`.
//!
//! An organisation before a slash or in `--org` limits the search, also for ids. If several objects match, the result is an
//! error.

use std::collections::BTreeMap;

use pangolin_core::{
    CertificateId, DomainId, HostName, NodeId, ResourceId, RoleId, SiteId, Slug, TargetId, UserId,
    model::{Kind, record::KeyScope},
    values::{
        similar::{similar_name, with_suggestion},
        typed::{short_name, visited_host},
    },
};
use pangolin_wire::{
    AccessKey, ApiKey, Certificate, ClientResponse, Domain, Node, Org, ProvisioningKey, Resource, Role, Site,
    Target, User,
    endpoints::{
        Endpoint, GetAccessKey, GetApiKeys, GetCertificates, GetDomains, GetNodes, GetOrgs,
        GetProvisioningKeys, GetResource, GetResourceByName, GetResources, GetRoles, GetSite, GetSites,
        GetTarget, GetUsers,
    },
    read_json,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{failure::Failure, session::Session};

/// An object that a name might refer to.
#[derive(Clone, Debug)]
struct Candidate {
    id: u64,
    /// Name in messages.
    label: String,
    /// The unique names of the object.
    names: Vec<String>,
    /// Shorter names and display names, which several objects can have.
    short_names: Vec<String>,
}

impl Candidate {
    fn new(id: u64, label: String, names: &[&str], short_names: &[&str]) -> Self {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Self { id, label, names: owned(names), short_names: owned(short_names) }
    }
}

/// Returns the id of the object with the name `text`.
fn choose(what: &str, text: &str, candidates: &[Candidate]) -> Result<u64, Failure> {
    // The host of an address from a browser, with non-ASCII letters in Punycode.
    let host = visited_host(text).map(|host| host.to_string()).unwrap_or_default();
    let matches_name = |name: &String| name.eq_ignore_ascii_case(text) || name.eq_ignore_ascii_case(&host);
    let exact = |c: &&Candidate| c.names.iter().any(|name| name == text) || c.id.to_string() == text;
    let similar = |c: &&Candidate| c.names.iter().any(matches_name);
    let short = |c: &&Candidate| c.short_names.iter().any(matches_name);
    let conditions: [&dyn Fn(&&Candidate) -> bool; 3] = [&exact, &similar, &short];
    for condition in conditions {
        let found: Vec<&Candidate> = candidates.iter().filter(condition).collect();
        match found[..] {
            [] => {}
            [only] => return Ok(only.id),
            _ => {
                let labels: Vec<String> =
                    found.iter().map(|c| format!("{} (id {})", c.label, c.id)).collect();
                return Err(Failure::usage(format!(
                    "{} {what}s are called {text:?}: {}",
                    found.len(),
                    labels.join(", ")
                ))
                .code("ambiguous")
                .hint("Use the full name, ORG/NAME, or the id without --org."));
            }
        }
    }
    // The candidates come from the lists of the API, so the user can see all of them.
    let known = || candidates.iter().flat_map(|c| c.names.iter().chain(&c.short_names)).map(String::as_str);
    let suggestion =
        similar_name(text, known()).or_else(|| similar_name(&host, known()).filter(|_| !host.is_empty()));
    Err(Failure::new(format!("there is no {what} {text:?}"))
        .code("not_found")
        .hint(with_suggestion(suggestion, &format!("To list them, run `pangolinctl {what} list`."))))
}

/// All entries of a list.
pub(crate) async fn entries<T: DeserializeOwned, E: Endpoint<Body = (), Query: Default>>(
    session: &Session,
    endpoint: E,
    field: &str,
) -> Result<Vec<T>, Failure> {
    let path = endpoint.uri(&E::Query::default());
    let answer = session.call(endpoint).await?;
    read_json(&answer.data[field])
        .map_err(|error| Failure::new(format!("the answer to {path} is not a list of {field}: {error}")))
}

/// The organisation of `--org`, or the only one that exists.
pub(crate) async fn the_org(session: &Session) -> Result<Slug, Failure> {
    if let Some(org) = &session.org {
        return Ok(org.clone());
    }
    let mut orgs: Vec<Org> = entries(session, GetOrgs, "orgs").await?;
    match (orgs.len(), orgs.pop()) {
        (1, Some(only)) => Ok(only.org_id),
        (0, _) => Err(Failure::new("there is no organisation yet")
            .hint("Create one with `pangolinctl org create NAME`.")),
        (n, _) => Err(Failure::usage(format!("missing organisation: there are {n}"))
            .hint("Choose one with --org ORG or PANGOLIN_ORG.")),
    }
}

/// Returns the organisations to search, and the name without the organisation before it.
async fn scope<'a>(session: &Session, text: &'a str) -> Result<(Vec<Slug>, &'a str), Failure> {
    // In an address from a browser, the text before the first slash is not a short name.
    if let Some((org, name)) = text.split_once('/')
        && let Ok(org) = short_name(org)
    {
        return Ok((vec![org], name));
    }
    if let Some(org) = &session.org {
        return Ok((vec![org.clone()], text));
    }
    let orgs: Vec<Org> = entries(session, GetOrgs, "orgs").await?;
    Ok((orgs.into_iter().map(|org| org.org_id).collect(), text))
}

/// Returns the id of the object with the name `text` in the organisations. Without `--org`, a number is an id.
async fn within_orgs<T: DeserializeOwned, E: Endpoint<Body = (), Query: Default>>(
    session: &Session,
    what: &str,
    list: fn(Slug) -> E,
    text: &str,
    candidate: impl Fn(T) -> Candidate,
) -> Result<u64, Failure> {
    let text = text.trim();
    if session.org.is_none()
        && let Ok(id) = text.parse()
    {
        return Ok(id);
    }
    let (orgs, name) = scope(session, text).await?;
    let field = format!("{what}s");
    let mut candidates = Vec::new();
    for org in orgs {
        let all: Vec<T> = entries(session, list(org), &field).await?;
        candidates.extend(all.into_iter().map(&candidate));
    }
    choose(what, name, &candidates)
}

/// Id of the site with this id, name or ORG/SHORT-NAME.
pub(crate) async fn site(session: &Session, text: &str) -> Result<SiteId, Failure> {
    let candidate = |site: Site| {
        let label = format!("{}/{}", site.org_id, site.nice_id);
        Candidate::new(site.site_id.0, label, &[site.nice_id.as_str()], &[&site.name])
    };
    within_orgs(session, "site", GetSites, text, candidate).await.map(SiteId)
}

/// Id of the domain with this id or name.
pub(crate) async fn domain(session: &Session, text: &str) -> Result<DomainId, Failure> {
    let candidate = |domain: Domain| {
        let name = domain.base_domain.as_str();
        Candidate::new(domain.domain_id.0, name.to_owned(), &[name], &[])
    };
    within_orgs(session, "domain", GetDomains, text, candidate).await.map(DomainId)
}

/// Id of the resource with this id, host, short name, ORG/SHORT-NAME or first label of its host.
pub(crate) async fn resource(session: &Session, text: &str) -> Result<ResourceId, Failure> {
    if let Some(id) = resource_without_list(session, text.trim()).await? {
        return Ok(id);
    }
    let candidate = |resource: Resource| {
        let host = resource.full_domain.as_str();
        let first = host.split('.').next().unwrap_or_default();
        let aliases = resource.aliases.iter().map(HostName::as_str);
        let names: Vec<&str> = [resource.nice_id.as_str(), host].into_iter().chain(aliases).collect();
        Candidate::new(resource.resource_id.0, host.to_owned(), &names, &[first, &resource.name])
    };
    within_orgs(session, "resource", GetResources, text, candidate).await.map(ResourceId)
}

/// Returns the resource with this name, if there is one.
pub(crate) async fn existing_resource(session: &Session, text: &str) -> Result<Option<Resource>, Failure> {
    match resource(session, text).await {
        Ok(id) => Ok(Some(session.parse(&session.call(GetResource(id)).await?)?)),
        Err(failure) if failure.is("not_found") => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns the host name for the short name of a resource. Any other text stays, also a number.
pub(crate) async fn full_host(session: &Session, text: &str) -> Result<String, Failure> {
    let is_short = !text.contains('.') && text.trim().parse::<u64>().is_err();
    let found = if is_short { existing_resource(session, text).await? } else { None };
    Ok(found.map_or_else(|| text.to_owned(), |resource| resource.full_domain.to_string()))
}

/// Finds a resource by its exact short name or host, if that needs no list. With 20,000 resources, the list takes a second.
async fn resource_without_list(session: &Session, text: &str) -> Result<Option<ResourceId>, Failure> {
    if text.parse::<u64>().is_ok() {
        return Ok(None);
    }
    let (orgs, name) = scope(session, text).await?;
    let [org] = &orgs[..] else { return Ok(None) };
    for short_name in likely_short_names(name) {
        let found: Resource = match session.call(GetResourceByName(org.clone(), short_name)).await {
            Ok(response) => session.parse(&response)?,
            Err(failure) if failure.is_unreachable() || failure.is_temporary() => return Err(failure),
            Err(_) => continue,
        };
        if [found.nice_id.as_str(), found.full_domain.as_str()].contains(&name) {
            return Ok(Some(found.resource_id));
        }
    }
    Ok(None)
}

/// Returns the short names that the resource with this short name or host usually has.
fn likely_short_names(name: &str) -> Vec<Slug> {
    let first_label = name.split('.').next().and_then(|label| label.parse().ok());
    let mut names: Vec<Slug> = Slug::from_title(name).into_iter().chain(first_label).collect();
    names.dedup();
    names.retain(|name| name.as_str().parse::<u64>().is_err());
    names
}

/// Id of the role with this id or name.
pub(crate) async fn role(session: &Session, text: &str) -> Result<RoleId, Failure> {
    let candidate = |role: Role| {
        Candidate::new(role.role_id.0, format!("{}/{}", role.org_id, role.name), &[&role.name], &[])
    };
    within_orgs(session, "role", GetRoles, text, candidate).await.map(RoleId)
}

/// Id of the user with this id or e-mail address.
pub(crate) async fn user(session: &Session, text: &str) -> Result<UserId, Failure> {
    let text = text.trim();
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    let users: Vec<User> = entries(session, GetUsers, "users").await?;
    let candidates: Vec<Candidate> = users
        .into_iter()
        .map(|user| Candidate::new(user.user_id.0, user.email.clone(), &[&user.email], &[&user.name]))
        .collect();
    choose("user", text, &candidates).map(UserId)
}

/// Id of the node with this id or name.
pub(crate) async fn node(session: &Session, text: &str) -> Result<NodeId, Failure> {
    let nodes: Vec<Node> = entries(session, GetNodes, "nodes").await?;
    let candidates: Vec<Candidate> = nodes
        .iter()
        .map(|node| Candidate::new(node.node_id.0, node.name.to_string(), &[node.name.as_str()], &[]))
        .collect();
    choose("node", text.trim(), &candidates).map(NodeId)
}

/// Returns the id of an object of any kind. Kinds without numbers have their name as the id.
pub(crate) async fn id(session: &Session, kind: Kind, text: &str) -> Result<String, Failure> {
    Ok(match (kind, text.parse()) {
        (Kind::Node, _) => node(session, text).await?.to_string(),
        (Kind::Role, _) => role(session, text).await?.to_string(),
        (Kind::User, _) => user(session, text).await?.to_string(),
        (Kind::Site, _) => site(session, text).await?.to_string(),
        (Kind::Domain, _) => domain(session, text).await?.to_string(),
        (Kind::Resource, _) => resource(session, text).await?.to_string(),
        (Kind::Target, Ok(id)) => target(session, id).await.map(|()| id.to_string())?,
        _ => text.to_owned(),
    })
}

/// Returns the ID for the reference of an operation, as JSON. With `--org`, the object must belong to that organisation.
pub(crate) async fn reference(session: &Session, kind: &str, text: &str) -> Result<Value, Failure> {
    let checked = |result: Result<(), Failure>| result.map(|()| text.into());
    match kind {
        "certificate" => Ok(certificate(session, text).await?.0.into()),
        "API key" => Ok(api_key(session, text).await?.into()),
        "provisioning key" => checked(provisioning_key(session, text).await),
        "access key" => checked(access_key(session, text).await),
        _ => {
            let known = Kind::ALL.iter().find(|known| known.as_str() == kind);
            let kind = known.ok_or_else(|| Failure::new(format!("can't look up a {kind}")))?;
            let id = id(session, *kind, text).await?;
            Ok(id.parse::<u64>().map_or_else(|_| id.into(), Value::from))
        }
    }
}

/// Returns the ID of the API key with this ID or name. With `--org`, it must belong to that organisation.
async fn api_key(session: &Session, text: &str) -> Result<String, Failure> {
    let all: Vec<ApiKey> = entries(session, GetApiKeys, "apiKeys").await?;
    let is_in_scope =
        |key: &&ApiKey| session.org.as_ref().is_none_or(|org| key.scope == KeyScope::Org(org.clone()));
    if let Some(key) = all.iter().find(|key| key.api_key_id == text) {
        return match &session.org {
            Some(org) if !is_in_scope(&key) => Err(not_in_org("API key", text, org)),
            _ => Ok(text.to_owned()),
        };
    }
    let candidates = || all.iter().filter(is_in_scope);
    let named: Vec<&ApiKey> = candidates().filter(|key| key.name == text).collect();
    match named[..] {
        [only] => Ok(only.api_key_id.clone()),
        [] => {
            let similar = similar_name(text, candidates().map(|key| key.name.as_str()));
            Err(Failure::new(format!("there is no API key {text:?}"))
                .code("not_found")
                .hint(with_suggestion(similar, "To list them, run `pangolinctl key list`.")))
        }
        _ => {
            let ids: Vec<&str> = named.iter().map(|key| key.api_key_id.as_str()).collect();
            Err(Failure::usage(format!("{} API keys are called {text:?}: {}", ids.len(), ids.join(", ")))
                .code("ambiguous")
                .hint("Use the id from `pangolinctl key list`."))
        }
    }
}

/// Returns a function that names nodes in tables. Only those who can read the whole cluster get names, others get ids.
pub(crate) async fn of_nodes(session: &Session) -> impl Fn(NodeId) -> String {
    let nodes: Vec<Node> = match session.is_json() {
        true => Vec::new(),
        false => entries(session, GetNodes, "nodes").await.unwrap_or_default(),
    };
    move |id| {
        nodes
            .iter()
            .find(|node| node.node_id == id)
            .map_or_else(|| id.to_string(), |node| node.name.to_string())
    }
}

/// Returns a function that names these sites in tables. A site that can't be read keeps its id.
pub(crate) async fn of_sites(session: &Session, sites: Vec<SiteId>) -> impl Fn(SiteId) -> String {
    let mut names = BTreeMap::new();
    for id in sites {
        if !session.is_json()
            && !names.contains_key(&id)
            && let Ok(site) =
                session.call(GetSite(id)).await.and_then(|response| session.parse::<Site>(&response))
        {
            names.insert(id, site.nice_id);
        }
    }
    move |id| names.get(&id).map_or_else(|| id.to_string(), ToString::to_string)
}

/// An object exists, but not in the organisation of `--org`.
pub(crate) fn not_in_org(what: &str, id: impl std::fmt::Display, org: &Slug) -> Failure {
    Failure::new(format!("there is no {what} {id} in the organisation {org}"))
        .code("not_found")
        .hint("If it belongs to another organisation, remove --org or unset PANGOLIN_ORG.")
}

/// Checks that a target belongs to the organisation of `--org`, if there is one.
pub(crate) async fn target(session: &Session, id: TargetId) -> Result<(), Failure> {
    let Some(org) = &session.org else { return Ok(()) };
    let target: Target = session.parse(&session.call(GetTarget(id)).await?)?;
    let resource: ClientResponse = session.call(GetResource(target.resource_id)).await?;
    match session.parse::<Resource>(&resource)?.org_id == *org {
        true => Ok(()),
        false => Err(not_in_org("target", id, org)),
    }
}

/// Checks that a provisioning key belongs to the organisation of `--org`, if there is one.
pub(crate) async fn provisioning_key(session: &Session, id: &str) -> Result<(), Failure> {
    let Some(org) = &session.org else { return Ok(()) };
    let keys: Vec<ProvisioningKey> =
        entries(session, GetProvisioningKeys(org.clone()), "provisioningKeys").await?;
    match keys.iter().any(|key| key.provisioning_key_id == id) {
        true => Ok(()),
        false => Err(not_in_org("provisioning key", id, org)),
    }
}

/// Checks that a share link or access token belongs to the organisation of `--org`, if there is one.
pub(crate) async fn access_key(session: &Session, id: &str) -> Result<(), Failure> {
    let Some(org) = &session.org else { return Ok(()) };
    let key: AccessKey = session.parse(&session.call(GetAccessKey(id.to_owned())).await?)?;
    let resource = session.call(GetResource(key.resource_id)).await?;
    match session.parse::<Resource>(&resource)?.org_id == *org {
        true => Ok(()),
        false => Err(not_in_org("share link or access token", id, org)),
    }
}

/// Id of the certificate with this id, or for this name. A certificate with the exact name takes precedence over a wildcard.
pub(crate) async fn certificate(session: &Session, text: &str) -> Result<CertificateId, Failure> {
    if let Ok(id) = text.trim().parse() {
        return Ok(id);
    }
    let host =
        visited_host(&full_host(session, text).await?).map_err(|error| Failure::usage(error.to_string()))?;
    let all: Vec<Certificate> = entries(session, GetCertificates, "certificates").await?;
    let fitting = |matches_name: &dyn Fn(&HostName) -> bool| -> Vec<CertificateId> {
        let found = all.iter().filter(|certificate| certificate.names.iter().any(matches_name));
        found.filter_map(|certificate| certificate.certificate_id).collect()
    };
    let named = fitting(&|name| *name == host);
    let found = if named.is_empty() { fitting(&|name| name.covers(&host)) } else { named };
    match found[..] {
        [only] => Ok(only),
        [] => {
            let names = all.iter().flat_map(|certificate| &certificate.names).map(HostName::as_str);
            let similar = similar_name(host.as_str(), names).filter(|name| *name != host.as_str());
            let hint = format!("To see the reason, run `pangolinctl cert why {text}`.");
            Err(Failure::new(format!("there is no certificate for {text} yet"))
                .hint(with_suggestion(similar, &hint)))
        }
        _ => Err(Failure::usage(format!("there are {} certificates for {text}", found.len()))
            .hint("Use the id from `pangolinctl cert list`.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_name_of_a_host_is_usually_its_first_label_or_all_of_them() {
        for (name, expected) in [
            ("wiki", "wiki"),
            ("wiki.a.test", "wiki-a-test wiki"),
            ("7.a.test", "7-a-test"),
            ("7", ""),
            ("", ""),
        ] {
            let names: Vec<String> = likely_short_names(name).iter().map(ToString::to_string).collect();
            assert_eq!(names.join(" "), expected, "{name}");
        }
    }

    #[test]
    fn objects_are_found_by_name_unless_it_is_ambiguous() {
        let candidates = [
            Candidate::new(1, "wiki.a.test".into(), &["wiki-a-test", "wiki.a.test"], &["wiki", "Our wiki"]),
            Candidate::new(
                2,
                "game.a.test".into(),
                &["game-a-test", "game.a.test"],
                &["game", "game.a.test"],
            ),
            Candidate::new(
                3,
                "game.b.test".into(),
                &["game-b-test", "game.b.test"],
                &["game", "game.b.test"],
            ),
            Candidate::new(4, "x.b.test".into(), &["wiki-2", "xn--bcher-kva.b.test"], &["xn--bcher-kva"]),
            Candidate::new(5, "y.b.test".into(), &["2", "y.b.test"], &["y"]),
        ];
        for (text, expected) in [
            ("1", Ok(1)),
            ("wiki", Ok(1)),
            ("WIKI", Ok(1)),
            ("our wiki", Ok(1)),
            ("https://wiki.a.test:8443/start", Ok(1)),
            ("Wiki.A.test.", Ok(1)),
            ("wiki-2", Ok(4)),
            ("bücher.b.test", Ok(4)),
            ("bücher", Ok(4)),
            ("game", Err("game.a.test (id 2), game.b.test (id 3)")),
            ("2", Err("game.a.test (id 2), y.b.test (id 5)")),
            ("6", Err("there is no resource \"6\"")),
            ("", Err("there is no resource")),
        ] {
            let found = choose("resource", text, &candidates);
            match (found, expected) {
                (Ok(id), Ok(expected)) => assert_eq!(id, expected, "{text:?}"),
                (Err(failure), Err(part)) => assert!(failure.message().contains(part), "{failure:?}"),
                (found, _) => panic!("{text:?}: {found:?}"),
            }
        }
    }
}
