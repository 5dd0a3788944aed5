//! The connection to CrowdSec.

use std::net::IpAddr;

use http::Uri;
use pangolin_core::{
    ClusterState,
    explain::problems::crowdsec::CrowdSecReports,
    model::{CrowdSecSpec, Key, Settings as _, cluster::keyring::SealedPlace, record::NodeRole},
    values::list_in_words,
};
use pangolin_wire::{
    Code, CrowdSecStatus, Moment, SetCrowdSec,
    endpoints::{DeleteCrowdSec, GetCrowdSec, PutCrowdSec},
};

use super::identity::{encrypt, roots};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

/// Most characters of the key of a bouncer. Those that `cscli` creates have less than 50.
const KEY_MAX: usize = 256;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show);
    routes.add(set);
    routes.add(remove);
}

fn find(state: &ClusterState) -> Result<&CrowdSecSpec, ApiFailure> {
    state
        .crowdsec()
        .ok_or_else(|| ApiFailure::new(Code::NotFound, "the cluster is not connected to CrowdSec"))
}

fn render(call: &Call, state: &ClusterState) -> CrowdSecStatus {
    let situation = call.app.node.situation();
    let spec = state.crowdsec();
    let reports = spec.map(|spec| CrowdSecReports::new(&situation, spec));
    let newest = reports.as_ref().and_then(CrowdSecReports::newest);
    CrowdSecStatus {
        url: spec.map(|spec| spec.url.clone()),
        node: reports.as_ref().and_then(CrowdSecReports::reader).map(|node| situation.name_of(node)),
        networks: newest.map_or(0, |seen| seen.networks),
        omitted: newest.map_or(0, |seen| seen.omitted),
        last_success_at: newest.and_then(|seen| seen.last_success).map(Moment),
        error: reports.as_ref().and_then(CrowdSecReports::error),
    }
}

/// Returns the URL to which the paths of the Local API are appended.
fn base_url(typed: &str) -> Option<String> {
    let url: Uri = typed.trim().parse().ok()?;
    let scheme = url.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))?;
    let authority = url.authority().filter(|authority| !authority.host().is_empty())?;
    let has_valid_port =
        authority.as_str() == authority.host() || authority.port_u16().is_some_and(|port| port > 0);
    let path = url.path().trim_end_matches('/').trim_end_matches("/v1");
    (has_valid_port && !typed.contains(['@', '?', '#'])).then(|| format!("{scheme}://{authority}{path}"))
}

/// Warns if the key and the decisions travel through a network without TLS.
fn plain_text_warning(url: &str) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    let host = url.host()?.trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    (url.scheme_str() == Some("http") && !is_local).then(|| {
        format!("requests are sent to {host} without encryption, so others in that network can forge bans: use https://")
    })
}

fn wanted(call: &Call, request: &SetCrowdSec) -> Result<CrowdSecSpec, ApiFailure> {
    // The message omits the value, which might contain a password.
    let url = base_url(&request.url).ok_or_else(|| {
        ApiFailure::invalid(
            "invalid URL: use a form such as http://127.0.0.1:8080, without a user or a query",
        )
        .field("url")
    })?;
    let key = request.key.trim();
    if !(1..=KEY_MAX).contains(&key.len()) || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(ApiFailure::invalid(format!(
            "invalid key: use 1 to {KEY_MAX} ASCII characters without spaces"
        ))
        .field("key")
        .hint("`cscli bouncers add pangolin -o raw` prints only the key."));
    }
    let mut spec = CrowdSecSpec {
        url,
        key: Some(encrypt(call, &SealedPlace::Password(Key::CrowdSec), key)?),
        roots: request.roots.as_deref().map(roots).transpose()?.unwrap_or_default(),
    };
    spec.prepare(&Key::CrowdSec, None)?;
    Ok(spec)
}

async fn show(call: CallTo<GetCrowdSec>) -> Reply<GetCrowdSec> {
    Ok(ApiResponse::new(call.state.revision(), "connection to CrowdSec", render(&call, &call.state)))
}

async fn set(call: CallTo<PutCrowdSec>) -> Reply<PutCrowdSec> {
    let request = call.body()?;
    let spec = wanted(&call, &request)?;
    let reached = call.app.node.test_crowdsec(spec.clone()).await?;
    let changed = call.replace(&Key::CrowdSec, |_| Ok(Some(spec.clone().into()))).await?;
    let mut warnings = Vec::from_iter(plain_text_warning(&spec.url));
    let data_nodes = changed.state.nodes().values().filter(|node| node.spec.role == NodeRole::Data).count();
    if let [only] = reached.as_slice()
        && data_nodes > 1
    {
        warnings.push(format!(
            "only node {only} reaches CrowdSec: while it is down, the others get no new decisions"
        ));
    }
    let message = format!("connection to CrowdSec tested by {}, and saved", list_in_words(&reached));
    Ok(ApiResponse::new(changed.revision, message, render(&call, &changed.state)).with_warnings(warnings))
}

async fn remove(call: CallTo<DeleteCrowdSec>) -> Reply<DeleteCrowdSec> {
    let changed = call.replace(&Key::CrowdSec, |state| find(state).map(|_| None)).await?;
    Ok(ApiResponse::without_data(changed.revision, "connection to CrowdSec removed; its bans end"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_accepted_as_bouncers_write_them() {
        for (typed, expected) in [
            (" http://127.0.0.1:8080/\n", Some("http://127.0.0.1:8080")),
            ("http://[::1]:8080/v1/", Some("http://[::1]:8080")),
            ("https://bans.test/lapi", Some("https://bans.test/lapi")),
            ("127.0.0.1:8080", None),
            ("ftp://bans.test", None),
            ("http://user:secret@bans.test", None),
            ("http://bans.test/?key=secret", None),
            ("http://bans.test:99999", None),
        ] {
            assert_eq!(base_url(typed).as_deref(), expected, "{typed}");
        }
    }
}
