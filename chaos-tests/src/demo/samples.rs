//! Sample sites, applications, people and visitors for the pages of the dashboard.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::Result;
use pangolin_wire::{Client, User};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinSet};

use super::{applications, upstream::Upstream};
use crate::{
    backend,
    cluster::{Cluster, START_TIMEOUT},
    connector::Connector,
    host::Host,
    site::{ORG, Site},
};

/// The names of the sites, each with its first application.
const SITES: [(&str, &str); 3] = [("Office", "wiki"), ("Home", "photos"), ("Frankfurt", "shop")];
/// Names, addresses, and whether they are editors.
pub(super) const PEOPLE: [(&str, &str, bool); 3] =
    [("Priya Nair", "priya", true), ("Tom Becker", "tom", true), ("Mei Tanaka", "mei", false)];
/// Applications and paths that visitors request in turn. Their number has no common factor with that of the nodes.
const VISITS: [(&str, &str); 10] = [
    ("shop", "/"),
    ("docs", "/guide/install"),
    ("shop", "/products"),
    ("films", "/"),
    ("shop", "/bytes?48000"),
    ("hello", "/"),
    ("shop", "/cart"),
    ("docs", "/wait?40"),
    ("shop", "/checkout"),
    ("docs", "/"),
];
/// Shortest pause between two requests.
const VISIT_PAUSE: Duration = Duration::from_millis(100);
const VISIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates the samples. Returns the sites, whose programs end when they are dropped.
pub(super) async fn create(cluster: &Cluster, client: &Client, tasks: &mut JoinSet<()>) -> Result<Vec<Site>> {
    let editors: Value = client.put(&format!("/org/{ORG}/role"), &json!({ "name": "editors" })).await?;
    for (name, mailbox, is_editor) in PEOPLE {
        let user = json!({ "name": name, "email": format!("{mailbox}@{}", cluster.options.zone) });
        let user: User = client.put("/user", &user).await?;
        let roles = json!({ "roleIds": Vec::from_iter(is_editor.then_some(&editors["roleId"])) });
        let _: Value = client.post(&format!("/org/{ORG}/user/{}", user.user_id), &roles).await?;
    }
    let mut sites = Vec::new();
    for (name, application) in SITES {
        sites.push(
            Site::publish_on(cluster, name, application, &Connector::Pangolin(None), Host::default()).await?,
        );
    }
    for site in &mut sites {
        site.wait_for_tunnels(cluster, START_TIMEOUT).await?;
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    tasks.spawn(async { drop(backend::accept(listener, "the demo".to_owned(), applications::page).await) });
    let path = format!("/org/{ORG}/manifest/samples?adopt=true");
    let _: Value = client.put(&path, &manifest(&cluster.options.zone, &url)).await?;
    // Otherwise every form would warn that the next `apply` reverts its change.
    client.delete(&format!("/org/{ORG}/manifest/samples?release=true")).await?;
    Ok(sites)
}

fn manifest(zone: &str, url: &str) -> Value {
    let resource = |name: &str, access: Value, at: &[usize]| {
        let target = |site: &usize| json!({ "site": SITES[*site].0.to_lowercase(), "url": url, "health_check": "/health" });
        let host = format!("{}.{zone}", name.to_lowercase());
        let targets = Vec::from_iter(at.iter().map(target));
        json!({ "name": name, "host": host, "access": access, "status_page": true, "targets": targets })
    };
    let resources = json!({
        "wiki": resource("Wiki", json!({ "users": ["editors"] }), &[0]),
        "git": resource("Git", json!({ "sign_in": { "members": true } }), &[0]),
        "photos": resource("Photos", json!({ "sign_in": { "members": true } }), &[1]),
        "shop": resource("Shop", json!("public"), &[2, 0]),
        "docs": resource("Docs", json!("public"), &[2]),
        "films": resource("Films", json!("public"), &[1]),
    });
    json!({ "version": 1, "manifest": "samples", "org": ORG, "resources": resources })
}

/// Requests the public applications from all nodes, at a rate that rises and falls.
pub(super) async fn send_visits(upstream: Upstream) {
    let visits = VISITS.iter().cycle().zip(upstream.nodes.iter().cycle());
    let slowdowns = [1, 2, 4, 3, 1, 2, 5].into_iter().flat_map(|factor| [factor; 25]).cycle();
    for (((application, path), node), slowdown) in visits.zip(slowdowns) {
        let host = format!("{application}.{}", upstream.zone);
        // The user can kill nodes and delete applications.
        let _ = upstream.https.get(*node, &host, path, VISIT_TIMEOUT).await;
        tokio::time::sleep(VISIT_PAUSE * slowdown).await;
    }
}
