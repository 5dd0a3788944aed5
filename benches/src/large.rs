//! Clusters with many resources.
//!
//! The resources are added to the state of a running node with the usual commands, and written as a backup that the cluster
//! restores. Creating them through the API would measure the API.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pangolin_chaos::cluster::Cluster;
use pangolin_core::{
    Actor, Body, Cause, ClusterState, Command, Fence, Outcome, Revision, SiteId,
    legacy::commands::CatalogChange, outcome::Object, record::Method,
};
use pangolin_peer::keys::Keyring;
use pangolin_storage::backup::{self, BackupFolder, Content, Header, Key, Kind, Opened};
use pangolin_wire::{
    Backup, CreateDomain, CreateOrg, CreateSite, CreatedSite, Domain, Org, RestoreCatalog, RestoredCatalog,
};
use serde_json::json;

use crate::print_line;

/// Organisation of all resources.
const ORG: &str = "bench";
/// Targets per site. A site has about 25,000 ports for them.
const TARGETS_PER_SITE: usize = 10_000;
/// Time limit for a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// Creates a backup of the first node with this number of resources. Returns its revision.
pub(crate) async fn create_backup(cluster: &Cluster, resources: usize) -> Result<Revision> {
    let client = cluster.nodes[0].client().with_deadline(REQUEST_TIMEOUT);
    let _: Org = client.put("/org", &CreateOrg { org_id: ORG.parse()?, name: None }).await?;
    let domain = CreateDomain { base_domain: cluster.options.zone.parse()? };
    let _: Domain = client.put(&format!("/org/{ORG}/domain"), &domain).await?;
    let mut sites = Vec::new();
    for number in 0..resources.div_ceil(TARGETS_PER_SITE) {
        let name = format!("site {number}");
        let site = CreateSite { name, ..CreateSite::default() };
        let created: CreatedSite = client.put(&format!("/org/{ORG}/site"), &site).await?;
        sites.push(created.site.site_id);
    }
    let created: Backup = client.put("/node/backup", &json!({})).await?;
    let dir = cluster.nodes[0].state_dir();
    let keyring = Keyring::load(&dir.join("keyring"))?;
    let backups = BackupFolder::new(dir.join("backups"));
    let opened = backup::open(&backups.read(&created.name)?, Key::Keyring(&keyring));
    let Ok((header, Opened::State(mut state), _)) = opened else { bail!("{} is not a state", created.name) };
    let began = Instant::now();
    add_resources(&mut state, &sites, resources)?;
    let took = began.elapsed();
    let digest = state.digest()?;
    let header =
        Header { kind: Kind::State { digest }, revision: state.revision(), time: state.time(), ..header };
    let recovery = state.recovery_key();
    let bytes = backup::seal(&header, Content::State(&state), &keyring, recovery.as_ref())?;
    backups.write(&header.file_name(), &bytes)?;
    print_line(&format!(
        "state of {resources} resources with a target each: {:.1} MB, {:.1} MB as a backup; {:.1} us per change",
        state.encode()?.len() as f64 / 1e6,
        bytes.len() as f64 / 1e6,
        took.as_secs_f64() * 1e6 / (2 * resources) as f64
    ));
    Ok(header.revision)
}

fn add_resources(state: &mut ClusterState, sites: &[SiteId], resources: usize) -> Result<()> {
    let domain = *state.domains().keys().next().context("there is no domain")?;
    let zone = state.domains()[&domain].name.clone();
    let mut change = |change: CatalogChange| -> Result<Option<Object>> {
        let cause = Cause::new(Actor::Operator("bench".to_owned()), "as asked");
        let body = Body::Catalog(Box::new(change));
        let (at, index) = (state.time(), state.revision().index + 1);
        match state.apply(index, &Command { request: None, at, cause, fence: Fence::None, body }) {
            Outcome::Done(object) => Ok(object),
            Outcome::Refused(refusal) => bail!("{refusal}"),
        }
    };
    for number in 0..resources {
        let created = change(CatalogChange::ResourceCreated {
            id: None,
            org: ORG.parse()?,
            nice_id: Some(format!("r{number}").parse()?),
            name: format!("Resource {number}"),
            domain,
            host: zone.child(&format!("r{number}"))?,
        })?;
        let Some(Object::Resource(resource)) = created else { bail!("no resource was created") };
        change(CatalogChange::TargetCreated {
            id: None,
            resource,
            site: sites[number / TARGETS_PER_SITE],
            method: Method::Http,
            host: format!("10.{}.{}.{}", number >> 16, number >> 8 & 255, number & 255),
            port: 8080,
            health_check: None,
        })?;
    }
    Ok(())
}

/// Restores the catalog of the backup with this revision and number of resources.
pub(crate) async fn restore(cluster: &Cluster, revision: Revision, resources: usize) -> Result<()> {
    let client = cluster.nodes[0].client().with_deadline(REQUEST_TIMEOUT);
    let at = Some(revision.to_string());
    let restored: RestoredCatalog = client.post("/cluster/restore", &RestoreCatalog { at }).await?;
    ensure!(restored.resources == resources, "{} resources were restored", restored.resources);
    Ok(())
}
