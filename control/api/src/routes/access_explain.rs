//! Explains what happens to a request for a resource.

use std::{net::IpAddr, sync::Arc, time::Duration};

use pangolin_core::model::rules::PlaceQuery;
use pangolin_core::{
    ClusterState, ResourceId, Timestamp,
    access::{
        Access, AccessPolicy, Basic, Location, Pass, Reason, RequestFacts, RequestKind, Session,
        check_access,
        device::{ClientCertificate, ClientDevice},
        ports::{OTHER_ADDRESS, PortEntry, PortGuard},
        sign_in::{needs_second_factor, roles_in},
        summary::TokenAccess,
        vpn::NetworkFacts,
    },
    explain::access_report::{ApplicationIdentity, served_at},
    model::{
        NetworkSpec, PortSpec,
        access::AccessKeyKind,
        record::{Resource, Target, User},
        rules::Rule,
        traffic::PortKind,
    },
    values::listed,
};
use pangolin_wire::{
    AccessDecision, AccessExplanation,
    endpoints::{ExplainQuery, GetAccessExplanation},
};

use super::access::{now, user_of};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(explain);
}

async fn explain(call: CallTo<GetAccessExplanation>) -> Reply<GetAccessExplanation> {
    let GetAccessExplanation(id) = call.path();
    let query = call.query()?;
    explain_visitor(Call::clone(&call), id, query).await
}

/// Explains what happens to the visitor that a query describes.
pub(super) async fn explain_visitor(
    call: Call,
    id: ResourceId,
    query: ExplainQuery,
) -> Result<ApiResponse<AccessExplanation>, ApiFailure> {
    let resource = call.view().resource(id)?;
    let mut warnings = Vec::new();
    let explanation = match query.at.filter(|at| at.0 < now()) {
        Some(at) => explain_past(&call, resource, query, at.0).await?,
        None => {
            warnings.extend(super::access_warnings::unprotected_ports(&call.state, resource, |kind| {
                kind == PortKind::Tls
            }));
            explain_in(&call, resource, query, Evidence::Live).await?
        }
    };
    let response =
        ApiResponse::new(call.state.revision(), format!("access to {}", resource.host), explanation);
    Ok(response.with_warnings(warnings))
}

/// What is known in addition to the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The addresses of sites and the automatic bans, which nodes only have in memory.
    Live,
    /// Nothing, as for the past.
    None,
}

/// Explains a request with the state of its time. The caller's rights are those of today.
async fn explain_past(
    call: &Call,
    resource: &Resource,
    query: ExplainQuery,
    at: Timestamp,
) -> Result<AccessExplanation, ApiFailure> {
    let mut applied = ClusterState::clone(&call.app.cluster.state());
    if at < applied.time() {
        applied = call.app.node.backups().state_at(at).await?;
        call.check_again()?;
    }
    let then = Call { state: Arc::new(served_at(&applied, at)), ..call.clone() };
    let unknown_user = query.user.clone().filter(|email| user_of(&then, &resource.org, email).is_err());
    let earlier = ApplicationIdentity::of(&call.state, resource).find(&then.state);
    let mut explanation = match (earlier, unknown_user) {
        (None, _) => by_address(query.from, false, format!("{} was not published", resource.host)),
        (Some(earlier), Some(email)) => {
            // An address that is also unknown today is probably mistyped.
            user_of(call, &resource.org, &email)?;
            let stranger = ExplainQuery { user: None, vpn: None, ..query };
            let mut found = explain_in(&then, earlier, stranger, Evidence::None).await?;
            found.text += &format!("; org {} had no user {email}", resource.org);
            found
        }
        (Some(earlier), None) => explain_in(&then, earlier, query, Evidence::None).await?,
    };
    explanation.text =
        format!("at {at}, with the settings of revision {}: {}", applied.revision(), explanation.text);
    Ok(explanation)
}

/// Explains a request with the state of the call.
async fn explain_in(
    call: &Call,
    resource: &Resource,
    query: ExplainQuery,
    evidence: Evidence,
) -> Result<AccessExplanation, ApiFailure> {
    let id = resource.id;
    let ExplainQuery {
        user,
        from: client_address,
        path,
        method,
        at,
        client,
        origin,
        key,
        pin,
        password,
        basic,
        guest,
        device,
        vpn,
        port,
    } = query;
    let port: Option<PortKind> = port
        .map(|port| port.parse::<PortKind>().map_err(|error| ApiFailure::invalid(error).field("port")))
        .transpose()?;
    if vpn == Some(true) && user.is_none() {
        return Err(ApiFailure::invalid("a VPN profile belongs to a person: name the user").field("vpn"));
    }
    let [pin, password, basic] = [pin, password, basic].map(Option::unwrap_or_default);
    let policy = explained_policy(&call.state, resource);
    let device = device.map(|id| used_device(call, resource.id, &id)).transpose()?;
    let user = user.map(|email| user_of(call, &resource.org, &email)).transpose()?;
    let roles = user.map(|user| roles_in(&call.state, user, &resource.org)).unwrap_or_default();
    let now = at.map_or_else(now, |at| at.0);
    let (country, asn) = call.app.node.location(client_address, policy.uses_location()).unwrap_or_default();
    let sites = (evidence == Evidence::Live)
        .then(|| call.app.node.situation().at_sites(&resource.org, &policy.sites(), client_address));
    let key = key.map(|id| used_key(call, resource.id, &id));
    let pass = |is_token| key.and_then(|(kind, pass)| (kind.is_token() == is_token).then_some(pass));
    let mut request = RequestFacts {
        now,
        host: &resource.host,
        method: method.as_deref().unwrap_or("GET"),
        method_override: None,
        path: path.as_deref().unwrap_or("/"),
        client: client_address,
        place: Location { country: country.as_deref(), asn, sites: sites.as_ref() },
        kind: kind(client.as_deref().unwrap_or("page"))?,
        origin: origin.as_deref(),
        cross_origin: pangolin_core::access::is_cross_origin(
            &format!("{}:{}", resource.host, super::site::https_port(&call.state)),
            origin.as_deref().map(str::as_bytes),
            None,
        ),
        // The user has just signed in, with all factors.
        session: user.filter(|user| !call.state.is_suspended(user.id)).map(|user| Session::Open {
            user: &user.email,
            roles: &roles,
            factors: 2,
            until: now + Duration::from_secs(1),
            idle: Duration::ZERO,
        }),
        // No visitor can have entered a secret of generation 0.
        pin: pin.then(|| policy.pin.unwrap_or_default()),
        password: password.then(|| policy.password.unwrap_or_default()),
        mail: guest.as_deref(),
        link: pass(false),
        token: pass(true),
        personal_token: None,
        token_in_basic: false,
        device: device.as_ref(),
        basic: basic.then_some(Basic::Correct),
        network: NetworkFacts::default(),
        failures: 0,
        isolated: Duration::ZERO,
    };
    request.network.profile = request.session.take_if(|_| vpn == Some(true));
    let port = port.or(call.state.port_spec(id, PortKind::Tls).map(|_| PortKind::Tls));
    // A resource without a web application has nothing else to explain. Its most open port is the one that matters.
    let most_open = call
        .state
        .ports_of(id)
        .min_by_key(|kind| call.state.port_spec(id, *kind).is_some_and(PortSpec::is_limited));
    let port = port.or(most_open.filter(|_| call.state.has_only_ports(resource)));
    request.network.admitted_until = call.state.admitted_until(id, port, client_address);
    let network = call.state.network_of(id);
    let mut explanation = match (network, port) {
        _ if vpn == Some(true) && !call.state.vpn().is_enabled => {
            by_address(client_address, false, "the VPN is off".to_owned())
        }
        (Some(network), _) => network_explanation(&call.state, network, port, &policy, &request),
        (None, Some(kind)) => port_explanation(&call.state, id, kind, &policy, &request),
        (None, None) => explanation(&policy, &request),
    };
    // Bans don't apply to networks.
    if network.is_none() {
        super::bans::visitor::add_ban(call, resource, port, &policy, &request, evidence, &mut explanation)
            .await;
    }
    if let Some(user) = user.filter(|_| port.is_none_or(|kind| call.state.port_spec(id, kind).is_none())) {
        name_user(&call.state, resource, user, &mut explanation);
    }
    if let Some(tokens) = token_clause(&call.state, resource, user).filter(|_| port.is_none()) {
        explanation.text += &format!("; {tokens}");
    }
    if !resource.enabled {
        let refusal = by_address(client_address, false, format!("{} is disabled", resource.host));
        explanation = AccessExplanation {
            text: format!("{}; otherwise, {}", refusal.text, explanation.text),
            ..refusal
        };
    }
    Ok(explanation)
}

/// Returns the policy of the edge. It keeps the methods that a second factor excludes, so that the check can name this reason.
fn explained_policy(state: &ClusterState, resource: &Resource) -> AccessPolicy {
    let settings = state.edge_settings_of(resource.id);
    AccessPolicy {
        pin: settings.pin.as_ref().map(|pin| pin.generation),
        password: settings.password.as_ref().map(|password| password.generation),
        basic: !settings.basic.is_empty(),
        mail: state.access_of(resource.id).guests.iter().cloned().collect(),
        second_factor: needs_second_factor(state, resource),
        ..state.access_policy(resource)
    }
}

/// Explains a connection to a port. Only the address of the client, its admission and a VPN profile count there.
fn port_explanation(
    state: &ClusterState,
    id: ResourceId,
    kind: PortKind,
    policy: &AccessPolicy,
    request: &RequestFacts<'_>,
) -> AccessExplanation {
    let RequestFacts { host, client, now, place, network, .. } = *request;
    let Some(port) = state.resource_spec(id).and_then(|spec| spec.any_port(kind)) else {
        return by_address(client, false, format!("the port {kind} is not open"));
    };
    let rules = port.rules(kind);
    let is_private = state.port_spec(id, kind).is_none();
    let guard = PortGuard { rules: &rules, is_private, admits_networks: port.admit_seconds.is_some() };
    let is_admitted = network.admitted_until > Some(now);
    let excluded =
        || by_address(client, false, format!("the networks of the port {kind} exclude this address"));
    match guard.entry(client, network.profile.is_some()) {
        PortEntry::Open => {
            let facts = RequestFacts { place, network, ..RequestFacts::anonymous(host, client, now) };
            let by_rules = policy.for_open_ports().map(|policy| explanation(&policy, &facts));
            by_rules.filter(|found| found.result != AccessDecision::Allow).unwrap_or_else(|| {
                by_address(client, true, format!("the port {kind} allows this address, and needs no sign-in"))
            })
        }
        PortEntry::Refused(OTHER_ADDRESS) => excluded(),
        PortEntry::WithAdmission if !is_admitted => excluded(),
        PortEntry::Refused(_) => by_address(
            client,
            false,
            format!("the port {kind} allows only some addresses, and the VPN proves none"),
        ),
        _ => explanation(
            &policy.for_ports(is_private),
            &RequestFacts { place, network, ..RequestFacts::anonymous(host, client, now) },
        ),
    }
}

/// Explains a connection to a network. Without a port, it is one to any open port.
fn network_explanation(
    state: &ClusterState,
    spec: &NetworkSpec,
    port: Option<PortKind>,
    policy: &AccessPolicy,
    request: &RequestFacts<'_>,
) -> AccessExplanation {
    let RequestFacts { host, client, now, place, network, .. } = *request;
    if let Some(kind) = port.filter(|kind| !spec.has_port(*kind)) {
        return by_address(client, false, format!("the port {kind} of {} is not open", spec.addresses));
    }
    let request = RequestFacts { place, network, ..RequestFacts::anonymous(host, client, now) };
    let mut found = explanation(&policy.for_ports(true), &request);
    let has_port = |target: &&Target| {
        port.is_none_or(|kind| [PortKind::Tcp(target.port), PortKind::Udp(target.port)].contains(&kind))
    };
    let excluded = state.excluded_targets(spec).filter(has_port);
    let excluded = listed(excluded.map(|target| format!("{}:{}", target.host, target.port)));
    if let Some(targets) = excluded.filter(|_| matches!(found.result, AccessDecision::Allow)) {
        found.text += &format!("; the connector refuses the published targets {targets}");
    }
    found
}

fn by_address(client: IpAddr, has_access: bool, reason: String) -> AccessExplanation {
    let (result, words) = if has_access {
        (AccessDecision::Allow, "has access")
    } else {
        (AccessDecision::Deny, "has no access")
    };
    AccessExplanation { result, rule: None, text: format!("{client} {words}: {reason}"), reason }
}

/// Adds the user to an explanation, and what the account lacks.
fn name_user(state: &ClusterState, resource: &Resource, user: &User, explanation: &mut AccessExplanation) {
    let missing = super::access_people::missing(state, resource, user);
    let has_to_sign_in = matches!(explanation.result, AccessDecision::Login | AccessDecision::Challenge);
    // A suspended user is asked to sign in like anyone without a session, but can't.
    if has_to_sign_in && state.is_suspended(user.id) {
        (explanation.result, explanation.reason) = (AccessDecision::Deny, missing.unwrap_or_default());
        explanation.text = format!("{} has no access: {}", user.email, explanation.reason);
        return;
    }
    let missing = missing.map(|missing| format!("; {missing}")).unwrap_or_default();
    explanation.text = format!("{} from {}{missing}", user.email, explanation.text);
}

/// Returns whether a user gets tokens of OpenID Connect, or else who does. `None` if the resource is no client.
fn token_clause(state: &ClusterState, resource: &Resource, user: Option<&User>) -> Option<String> {
    let tokens = TokenAccess::of(state, resource)?;
    let Some(user) = user else { return Some(tokens.to_string()) };
    let is_listed = state.oidc_client(resource.id)?.check_user(user.id, 2).is_ok();
    let clause = match is_listed {
        _ if !resource.enabled => "gets no tokens of OpenID Connect while the application is disabled",
        false if state.is_suspended(user.id) => {
            "gets no tokens of OpenID Connect while the account is suspended"
        }
        false => {
            "gets no tokens of OpenID Connect, because the users of the application don't include the account"
        }
        true if tokens.second_factor => "gets tokens of OpenID Connect with a second factor",
        true => "gets tokens of OpenID Connect",
    };
    Some(format!("the user {clause}"))
}

fn kind(text: &str) -> Result<RequestKind, ApiFailure> {
    Ok(match text {
        "page" => RequestKind::Page,
        "script" => RequestKind::Fetch,
        "program" => RequestKind::Program,
        "websocket" => RequestKind::WebSocket,
        "preflight" => RequestKind::Preflight,
        _ => {
            return Err(ApiFailure::invalid(format!(
                "invalid client {text:?}: use page, script, program, websocket or preflight"
            ))
            .field("client"));
        }
    })
}

/// Looks up a device like the edge.
fn used_device(call: &Call, resource: ResourceId, id: &str) -> Result<ClientDevice, ApiFailure> {
    if id == "known" {
        return Ok(ClientDevice::Known { person: None, until: Timestamp(u64::MAX) });
    }
    let (key, device) = call
        .state
        .authentication()
        .device_with_id(id)
        .ok_or_else(|| super::device::missing(id).field("device"))?;
    let certificate =
        ClientCertificate { key: *key, subject: String::new(), emails: Vec::new(), until: device.until };
    Ok(call.state.client_device(resource, &certificate, false))
}

/// Looks up a share link or access token like the edge. Those that the caller can't see are treated as unknown.
fn used_key(call: &Call, resource: ResourceId, id: &str) -> (AccessKeyKind, Pass) {
    let Ok(key) = call.view().access_key(id) else { return (AccessKeyKind::Token, Pass::Unknown) };
    let pass = if key.resource == resource {
        Pass::Known { until: key.until, has_uses: key.uses_left != Some(0) }
    } else {
        Pass::OtherResource
    };
    (key.kind, pass)
}

fn explanation(policy: &AccessPolicy, request: &RequestFacts<'_>) -> AccessExplanation {
    let found = check_access(policy, request);
    let (result, words) = match found.access {
        Access::Allow(_) => (AccessDecision::Allow, "has access"),
        Access::Login => (AccessDecision::Login, "has to sign in"),
        Access::Challenge => (AccessDecision::Challenge, "has to send Basic credentials"),
        Access::Deny => (AccessDecision::Deny, "has no access"),
        Access::Preflight => (AccessDecision::Preflight, "gets the answer to a preflight"),
        Access::Refuse => (AccessDecision::Refuse, "gets an error because the request is malformed"),
        Access::TooLong => (AccessDecision::Refuse, "gets an error"),
        Access::Wait => (AccessDecision::Wait, "has to wait"),
        Access::Unsure => (AccessDecision::Unsure, "gets an error because the node can't decide"),
    };
    let rule = policy.rule(found.reason);
    let PlaceQuery { country: uses_country, asn: uses_asn } =
        rule.map(Rule::uses_location).unwrap_or_default();
    let is_unknown = |site| request.place.sites.is_none_or(|known| !known.contains_key(&site));
    let lacks_site = rule.is_some_and(|rule| rule.sites().any(is_unknown));
    let rule = rule.map(Rule::to_string);
    let reason = match (&rule, found.reason) {
        (Some(rule), Reason::Rule { ambiguous: false, .. }) => format!("rule {rule}"),
        (Some(rule), reason) if lacks_site => {
            let owner = if matches!(reason, Reason::OrgRule { .. }) { " of the organisation" } else { "" };
            format!("rule {rule}{owner}, which might match: the address of the site is unknown")
        }
        (Some(rule), Reason::RuleLimit { .. }) => format!("rule {rule} in a rule limit"),
        (Some(rule), Reason::OrgRule { .. }) if uses_country && request.place.country.is_none() => format!(
            "rule {rule} of the organisation, which might match: no database of this node has the country of the address"
        ),
        (Some(rule), Reason::OrgRule { .. }) if uses_asn && request.place.asn.is_none() => format!(
            "rule {rule} of the organisation, which might match: no database of this node has the AS number of the address"
        ),
        (Some(rule), Reason::OrgRule { .. }) => format!("rule {rule} of the organisation"),
        (Some(rule), _) if uses_country && request.place.country.is_none() => {
            format!("rule {rule}, which might match: no database of this node has the country of the address")
        }
        (Some(rule), _) if uses_asn && request.place.asn.is_none() => {
            format!(
                "rule {rule}, which might match: no database of this node has the AS number of the address"
            )
        }
        (Some(rule), _) => {
            format!("rule {rule}, which might match: services can read the request differently")
        }
        (None, reason) => reason.to_string(),
    };
    let text = format!("{} {words}: {reason}", request.client);
    AccessExplanation { result, reason, rule, text }
}
