//! Finds the objects behind a published name, and creates those that are missing.

use std::net::IpAddr;

use pangolin_core::{HostName, SiteId, Slug, typed::check_domain};
use pangolin_wire::{
    AccessKeyList, AccessMode, Address, ClientResponse, ClusterStatus, CreateDomain, CreateOrg,
    CreateResource, CreateSite, CreateTarget, Domain, Org, PublishService, PublishedService, Resource,
    ResourceAccess, SetAccess, SetLocal, SetSignIn, Settings, Site, Target,
    endpoints::{
        Endpoint, GetAccess, GetAccessKeys, GetDomains, GetOrgs, GetResources, GetSettings, GetSite,
        GetStatus, GetTargets, PostAccess, PostSiteLocal, PutDomain, PutNodeService, PutOrg, PutResource,
        PutSite, PutTarget,
    },
    random_id, random_secret,
};

use crate::{failure::Failure, names, print, secret::ChosenPin, session::Session};

/// What to publish.
pub(crate) struct Wanted<'a> {
    pub(crate) host: &'a HostName,
    pub(crate) site: &'a str,
    pub(crate) to: &'a Address,
    /// Adds the target to those that the resource has.
    pub(crate) add: bool,
    /// The application has this address on the host of the node that is asked.
    pub(crate) here: Option<IpAddr>,
    /// Protects the application, unless that is done already.
    /// Without it and a PIN, members of the organisation sign in with their account.
    pub(crate) public: bool,
    pub(crate) pin: Option<&'a ChosenPin>,
}

/// What is published.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) org: Slug,
    pub(crate) domain: HostName,
    pub(crate) site: Site,
    pub(crate) resource: Resource,
    pub(crate) target: Target,
    /// The PIN for visitors, if it was made here.
    pub(crate) new_pin: Option<String>,
    /// The kinds of objects that did not exist.
    pub(crate) created: Vec<&'static str>,
}

/// Creates what is missing. Everything that can be refused beforehand is refused before anything is created.
pub(crate) async fn publish(session: &Session, wanted: &Wanted<'_>) -> Result<Published, Failure> {
    let host = wanted.host;
    let orgs: Vec<Slug> = match &session.org {
        Some(org) => vec![org.clone()],
        None => {
            names::entries(session, GetOrgs, "orgs").await?.into_iter().map(|org: Org| org.org_id).collect()
        }
    };
    let mut domains: Vec<Domain> = Vec::new();
    for org in &orgs {
        domains.extend(names::entries::<Domain, _>(session, GetDomains(org.clone()), "domains").await?);
    }
    let domain = nearest(host, domains);
    // Domains of two organisations never contain each other.
    let org = match (&domain, &orgs[..]) {
        (Some(domain), _) => Some(domain.org_id.clone()),
        (None, [only]) => Some(only.clone()),
        (None, []) => None,
        (None, _) => {
            return Err(Failure::usage(format!(
                "there are {} organisations, and none has a domain for {host}: which one?",
                orgs.len()
            ))
            .hint("Name it with --org or PANGOLIN_ORG."));
        }
    };
    let (mut new_domain, mut elsewhere) = (None, None);
    if domain.is_none() {
        let settings = settings(session).await?;
        new_domain = Some(domain_for(host, settings.as_ref().map(|settings| &settings.zone))?);
        elsewhere = settings.filter(|settings| !host.is_within(&settings.zone));
    }
    let site = match &org {
        Some(org) => find_site(session, org, wanted.site).await?,
        None => None,
    };
    let resource = match &org {
        Some(org) => {
            let all: Vec<Resource> = names::entries(session, GetResources(org.clone()), "resources").await?;
            all.into_iter().find(|resource| resource.full_domain == *host)
        }
        None => None,
    };
    let targets: Vec<Target> = match &resource {
        Some(resource) => names::entries(session, GetTargets(resource.resource_id), "targets").await?,
        None => Vec::new(),
    };
    let target = choose(wanted, site.as_ref().map(|site| site.site_id), targets)?;
    check_enabled(site.as_ref(), resource.as_ref(), target.as_ref())?;
    let is_public = resource.as_ref().is_some_and(|resource| resource.access == AccessMode::Public);
    if is_public && !wanted.public {
        return Err(Failure::new(format!("{host} exists already, and is public")).code("exists").hint(
            format!("To keep it so, add --public. To protect it: pangolinctl access set {host} --sign-in"),
        ));
    }

    let mut making = Making { session, created: Vec::new() };
    let org = match org {
        Some(org) => org,
        None => {
            let status: ClusterStatus = session.parse(&session.call(GetStatus).await?)?;
            let request = CreateOrg { org_id: status.name, name: None };
            making.create("organisation", PutOrg, &request).await?.org_id
        }
    };
    let domain = match (domain, new_domain) {
        (Some(domain), _) => domain.base_domain,
        (None, name) => {
            let request = CreateDomain { base_domain: name.unwrap_or_else(|| host.clone()) };
            making.create("domain", PutDomain(org.clone()), &request).await?.base_domain
        }
    };
    if let Some(settings) = elsewhere.filter(|_| !session.is_json()) {
        print::remark(&records_elsewhere(host, &settings));
    }
    let site = match site {
        Some(site) => site,
        None => {
            // The connector exchanges its invitation for other credentials.
            let (newt_id, secret) = (Some(random_id()), Some(random_secret()));
            let name = wanted.site.trim().to_owned();
            let request = CreateSite { name, newt_id, secret, ..CreateSite::default() };
            making.create("site", PutSite(org.clone()), &request).await?.site
        }
    };
    let site = match wanted.here {
        Some(ip) => lead_here(session, site, ip, wanted.to.port).await?,
        None => site,
    };
    let resource = match resource {
        Some(resource) => resource,
        None => {
            // Nobody has access until the users or the PIN are set.
            let access = (!wanted.public).then_some(AccessMode::Protected);
            let full_domain = Some(host.clone());
            let request = CreateResource { full_domain, access, ..CreateResource::default() };
            making.create("resource", PutResource(org.clone()), &request).await?
        }
    };
    let new_pin = match wanted.public {
        true => None,
        false => protect(session, &resource, wanted.pin).await?,
    };
    let target = match target {
        Some(target) => target,
        None => {
            let request = CreateTarget {
                site_id: site.site_id,
                ip: wanted.to.host.clone(),
                port: wanted.to.port,
                method: Some(wanted.to.method),
                ..CreateTarget::default()
            };
            making.create("target", PutTarget(resource.resource_id), &request).await?
        }
    };
    Ok(Published { org, domain, site, resource, target, new_pin, created: making.created })
}

/// Sets the PIN of a protected resource, or gives the members of its organisation access, unless it has an access method
/// already. Returns the PIN if it was made here.
async fn protect(
    session: &Session,
    resource: &Resource,
    chosen: Option<&ChosenPin>,
) -> Result<Option<String>, Failure> {
    let id = resource.resource_id;
    let access: ResourceAccess = session.parse(&session.call(GetAccess(id)).await?)?;
    let has_method = access.pin || access.password || access.sign_in.is_some() || !access.basic.is_empty();
    // The command does not name the members, so they must not get access to a resource that is meant for others.
    let is_for_others = chosen.is_none() && !has_method && {
        let keys: AccessKeyList = session.parse(&session.call(GetAccessKeys(id)).await?)?;
        !access.guests.is_empty() || !keys.access_keys.is_empty()
    };
    if has_method || is_for_others {
        if !session.is_json() {
            print::remark(&format!(
                "{} is protected already: its access settings stay",
                resource.full_domain
            ));
        }
        return Ok(None);
    }
    let Some(ChosenPin { pin, is_new }) = chosen else {
        let members = SetSignIn { members: true, ..SetSignIn::default() };
        let request = SetAccess { sign_in: Some(Some(members)), ..SetAccess::default() };
        session.send(PostAccess(id), &request).await?;
        if !session.is_json() {
            print::remark(
                "Members of the organisation have access after signing in. To invite one: pangolinctl user invite MAIL --role ROLE",
            );
        }
        return Ok(None);
    };
    let request = SetAccess { pin: Some(Some(pin.clone())), ..SetAccess::default() };
    session.warn(&session.parse::<ResourceAccess>(&session.send(PostAccess(id), &request).await?)?.warnings);
    // The rest of the command can fail, and the PIN is not stored.
    if *is_new && !session.is_json() {
        print::remark(&format!("PIN for visitors: {pin}. It is shown only once."));
    }
    Ok(is_new.then(|| pin.clone()))
}

/// Lets a site lead to an address of the node that is asked, and to nothing else there.
async fn lead_here(session: &Session, site: Site, ip: IpAddr, port: u16) -> Result<Site, Failure> {
    let request = PublishService { site_id: site.site_id, ip, port };
    let PublishedService { node_id } = session.parse(&session.send(PutNodeService, &request).await?)?;
    if site.local.as_deref() == Some(&[node_id]) {
        return Ok(site);
    }
    let request = SetLocal { nodes: Some(vec![node_id]) };
    session.parse(&session.send(PostSiteLocal(site.site_id), &request).await?)
}

/// Creates objects, and says so.
struct Making<'a> {
    session: &'a Session,
    created: Vec<&'static str>,
}

impl Making<'_> {
    async fn create<E: Endpoint<Query: Default>>(
        &mut self,
        kind: &'static str,
        endpoint: E,
        request: &E::Body,
    ) -> Result<E::Response, Failure> {
        let answer: ClientResponse = self.session.send(endpoint, request).await?;
        if !self.session.is_json() {
            print::remark(&answer.message);
        }
        self.created.push(kind);
        self.session.parse(&answer)
    }
}

/// The longest domain that the name lies in.
fn nearest(host: &HostName, domains: Vec<Domain>) -> Option<Domain> {
    let above = domains.into_iter().filter(|domain| host.is_within(&domain.base_domain));
    above.max_by_key(|domain| domain.base_domain.as_str().len())
}

/// The cluster's settings; none if the caller cannot administer the cluster.
async fn settings(session: &Session) -> Result<Option<Settings>, Failure> {
    match session.call(GetSettings).await {
        Ok(answer) => Ok(Some(session.parse(&answer)?)),
        Err(failure) if failure.is("forbidden") => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// What to enter at the DNS provider of a name that is not in the cluster's zone.
fn records_elsewhere(host: &HostName, Settings { zone, control_host, .. }: &Settings) -> String {
    let outside = format!("{host} is not in the cluster's zone {zone}.");
    if host.is_wildcard() {
        return format!("{outside} `pangolinctl dns check` prints what to enter at its DNS provider.");
    }
    format!(
        "{outside} Enter these records at its DNS provider:\n  {host}. CNAME {control_host}.\n  \
         _acme-challenge.{host}. CNAME _acme-challenge.{host}.{zone}."
    )
}

/// The domain to create for a name: the cluster's zone if the name lies in it, otherwise the name itself.
fn domain_for(host: &HostName, zone: Option<&HostName>) -> Result<HostName, Failure> {
    if let Some(zone) = zone {
        if host.is_within(zone) {
            return Ok(zone.clone());
        }
        if host.parent().is_none() {
            return Err(Failure::usage(format!("{host} is not a full name: use {host}.{zone}")));
        }
    }
    let own = if host.is_wildcard() { host.parent() } else { None }.unwrap_or_else(|| host.clone());
    check_domain(&own).map_err(|error| Failure::usage(error.to_string()))?;
    Ok(own)
}

async fn find_site(session: &Session, org: &Slug, text: &str) -> Result<Option<Site>, Failure> {
    let text = text.trim();
    let full = if text.contains('/') { text.to_owned() } else { format!("{org}/{text}") };
    match names::site(session, &full).await {
        Ok(id) => Ok(Some(session.parse(&session.call(GetSite(id)).await?)?)),
        // A number is an id, and no name of a new site.
        Err(failure) if failure.is("not_found") && !text.contains('/') && text.parse::<u64>().is_err() => {
            Ok(None)
        }
        Err(failure) => Err(failure),
    }
}

/// The target that exists already; none if it is to be created.
fn choose(
    wanted: &Wanted<'_>,
    site: Option<SiteId>,
    mut targets: Vec<Target>,
) -> Result<Option<Target>, Failure> {
    let Wanted { host, to, add, .. } = wanted;
    let is_same = |target: &Target| Some(target.site_id) == site && Address::from(target) == **to;
    if let Some(position) = targets.iter().position(|target| is_same(target) && target.path.is_none()) {
        return Ok(Some(targets.swap_remove(position)));
    }
    let Some(other) = targets.first().filter(|_| !add) else { return Ok(None) };
    let id = other.target_id;
    let replace = match &targets[..] {
        [only] if Some(only.site_id) == site => format!(
            "To replace it: pangolinctl target update {id} --ip {} --port {} --method {}",
            to.host,
            to.port,
            print::word(to.method)
        ),
        _ => format!("To replace one, add the new one first, then: pangolinctl target delete {id}"),
    };
    let known: Vec<String> = targets
        .iter()
        .map(|target| format!("{} (target {})", Address::from(target), target.target_id))
        .collect();
    Err(Failure::new(format!("{host} already leads to {}", known.join(", ")))
        .code("exists")
        .hint(format!("To share the requests among all of them, use --add. {replace}")))
}

/// Refuses to publish with objects that somebody has disabled.
fn check_enabled(
    site: Option<&Site>,
    resource: Option<&Resource>,
    target: Option<&Target>,
) -> Result<(), Failure> {
    let disabled = [
        site.filter(|site| !site.enabled).map(|site| ("site", site.nice_id.to_string())),
        resource
            .filter(|resource| !resource.enabled)
            .map(|known| ("resource", known.full_domain.to_string())),
        target.filter(|target| !target.enabled).map(|target| ("target", target.target_id.to_string())),
    ];
    match disabled.into_iter().flatten().next() {
        None => Ok(()),
        Some((kind, name)) => Err(Failure::new(format!("the {kind} {name} is disabled"))
            .code("disabled")
            .hint(format!("To use it: pangolinctl {kind} update {name} --enabled true"))),
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{ResourceId, TargetId};

    use super::*;

    fn name(text: &str) -> HostName {
        text.parse().expect("a host name")
    }

    #[test]
    fn a_new_domain_is_the_clusters_zone_or_the_name_itself() {
        for (host, zone, expected) in [
            ("wiki.lab.example.com", Some("lab.example.com"), Ok("lab.example.com")),
            ("app.customer.com", Some("lab.example.com"), Ok("app.customer.com")),
            ("*.apps.customer.com", Some("lab.example.com"), Ok("apps.customer.com")),
            ("wiki.lab.example.com", None, Ok("wiki.lab.example.com")),
            ("wiki", Some("lab.example.com"), Err("use wiki.lab.example.com")),
            ("wiki", None, Err("at least two labels")),
            ("10.0.0.5", Some("lab.example.com"), Err("use a name")),
        ] {
            let zone = zone.map(name);
            match (domain_for(&name(host), zone.as_ref()), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, name(expected), "{host}"),
                (Err(failure), Err(part)) => assert!(failure.message().contains(part), "{failure:?}"),
                (found, _) => panic!("{host}: {found:?}"),
            }
        }
    }

    fn target(id: u64, site: u64, address: &str, path: Option<&str>) -> Target {
        let Address { method, host, port } = address.parse().expect("an address");
        Target {
            target_id: TargetId(id),
            resource_id: ResourceId(1),
            site_id: SiteId(site),
            method,
            ip: host,
            port,
            internal_port: 40_000,
            enabled: true,
            health_check: None,
            weight: 1,
            priority: 0,
            path: path.map(str::to_owned),
            path_match_type: None,
            rewrite_path: None,
            host_header: None,
            tls_server_name: None,
            state: None,
        }
    }

    #[test]
    fn a_target_is_created_once_and_another_one_only_if_that_is_wanted() {
        let (host, to) = (name("wiki.lab.example.com"), "http://10.0.0.5:8080".parse().expect("an address"));
        let same = || target(7, 2, "http://10.0.0.5:8080", None);
        let other = || target(8, 2, "http://10.0.0.6:8080", None);
        for (what, targets, add, expected) in [
            ("no target", vec![], false, Ok(None)),
            ("the same", vec![same()], false, Ok(Some(7))),
            ("the same among others", vec![other(), same()], false, Ok(Some(7))),
            ("the same, to be added", vec![same()], true, Ok(Some(7))),
            ("another one", vec![other()], false, Err("already leads to http://10.0.0.6:8080 (target 8)")),
            ("another one, to be added", vec![other()], true, Ok(None)),
            ("at another site", vec![target(9, 3, "http://10.0.0.5:8080", None)], false, Err("target 9")),
            (
                "with another method",
                vec![target(9, 2, "https://10.0.0.5:8080", None)],
                false,
                Err("https://"),
            ),
            ("for a path", vec![target(9, 2, "http://10.0.0.5:8080", Some("/api"))], false, Err("target 9")),
        ] {
            let wanted =
                Wanted { host: &host, site: "home", to: &to, add, here: None, public: true, pin: None };
            match (choose(&wanted, Some(SiteId(2)), targets), expected) {
                (Ok(found), Ok(id)) => assert_eq!(found.map(|target| target.target_id.0), id, "{what}"),
                (Err(failure), Err(part)) => assert!(failure.message().contains(part), "{what}: {failure:?}"),
                (found, _) => panic!("{what}: {found:?}"),
            }
        }
    }
}
