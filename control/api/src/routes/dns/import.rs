//! Import of a zone file.

use std::collections::BTreeMap;

use pangolin_core::{
    Actor, Body, ClusterState, DnsName, HostName, RequestId, feature,
    id::ClientId,
    legacy,
    model::{Batch, Key, Spec},
    record::RecordSet,
};
use pangolin_raft::ProposeError;
use pangolin_wire::{ImportRecords, ImportedRecords, endpoints::PostZoneImport, random_bytes};

use super::with_records;
use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    zones::ZoneRecords,
};

/// Most record sets in one batch. While a node applies a batch, later changes wait.
const PART_MAX: usize = 500;

pub(super) async fn import(call: CallTo<PostZoneImport>) -> Reply<PostZoneImport> {
    let PostZoneImport(zone) = call.path();
    let ImportRecords { text, replace, skip_invalid } = call.body()?;
    let (app, apex) = (call.app.clone(), zone.clone());
    let read = move || app.node.dns().read_zone(&apex, &text);
    let ZoneRecords { mut sets, skipped, invalid, warnings } = without_blocking(read).await?;
    if !invalid.is_empty() && !skip_invalid {
        return Err(ApiFailure::invalid(invalid.join("\n")).field("text").hint(
            "Nothing was changed. To import the other records, add --skip-invalid (in the API: \"skipInvalid\": true).",
        ));
    }
    if sets.is_empty() {
        let why = [&["the file contains no records to import".to_owned()][..], &skipped, &invalid].concat();
        return Err(ApiFailure::invalid(why.join("\n")).field("text").hint("Nothing was changed."));
    }
    // Administrators can change all names.
    if call.require_administrator().is_err() {
        sets.iter().try_for_each(|(name, _)| call.check_name_access(name))?;
    }
    let record_sets = sets.len();
    if !replace {
        sets.iter_mut().for_each(|(name, set)| keep_known_forms(&call.state, name, set));
    }
    let (state, actor, apex) = (ClusterState::clone(&*call.latest().await), call.actor(), zone.clone());
    let mut bodies = without_blocking(move || commands(state, &actor, (&apex, replace), sets)).await?;
    let last = bodies.pop().ok_or_else(|| ApiFailure::internal("there is nothing to import"))?;
    // A repeated request has other parts, because it starts with what the first one has imported.
    let client = ClientId(random_bytes());
    let partly =
        |failure: ApiFailure| failure.hint("Some records might have been imported. Repeat the import.");
    let is_done = call.state.outcome_of(call.request_id()).is_some();
    for (serial, body) in (1..).zip(bodies).filter(|_| !is_done) {
        call.propose_as(RequestId { client, serial }, body).await.map_err(partly)?;
    }
    let changed = call.propose(last).await?;
    let skipped = [skipped, invalid].concat();
    let message = match record_sets {
        1 => format!("1 record set imported into {zone}"),
        _ => format!("{record_sets} record sets imported into {zone}"),
    };
    let imported = ImportedRecords { record_sets, skipped, warnings };
    Ok(ApiResponse::new(changed.revision, message, imported))
}

/// Runs work that is slow for large files, without blocking other requests.
async fn without_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiFailure> + Send + 'static,
) -> Result<T, ApiFailure> {
    tokio::task::spawn_blocking(work).await.map_err(|error| ApiFailure::internal(error.to_string()))?
}

/// Keeps the form of existing values, so that an import does not add them again.
fn keep_known_forms(state: &ClusterState, name: &DnsName, set: &mut RecordSet) {
    let kind = set.data.first().map(|data| data.kind());
    let known = kind.and_then(|kind| state.record_sets().get(&(name.clone(), kind)));
    if let Some(known) = known {
        set.data = std::mem::take(&mut set.data).into_iter().map(|data| known.known_form(data)).collect();
    }
}

/// Returns the commands of an import, if the cluster will accept all of them.
fn commands(
    mut state: ClusterState,
    actor: &Actor,
    (zone, replace): (&HostName, bool),
    sets: Vec<(DnsName, RecordSet)>,
) -> Result<Vec<Body>, ApiFailure> {
    let bodies = match state.feature_level() < feature::THIRD {
        true => legacy::import_commands(zone, replace, sets),
        false => batches(&state, (zone, replace), sets)?,
    };
    for body in &bodies {
        let (what, needed, committed) = (body.name(), body.feature_level(), state.feature_level());
        if needed > committed {
            return Err(ProposeError::Level { what, needed, committed }.into());
        }
        state = state.after(body.clone(), actor.clone())?;
    }
    Ok(bodies)
}

/// Returns the commands of batches that first delete record sets, and then add the imported values. Small files only need one.
fn batches(
    state: &ClusterState,
    (zone, replace): (&HostName, bool),
    sets: Vec<(DnsName, RecordSet)>,
) -> Result<Vec<Body>, ApiFailure> {
    let mut wanted = BTreeMap::new();
    for (name, RecordSet { ttl, data }) in sets {
        let Some(kind) = data.first().map(|data| data.kind()) else { continue };
        if !name.is_within(zone) {
            return Err(ApiFailure::invalid(format!("{name} is not in the zone {zone}")));
        }
        let known = state.record_sets().get(&(name.clone(), kind)).filter(|_| !replace).cloned();
        let set = wanted.entry((name, kind)).or_insert(known.unwrap_or(RecordSet { ttl, data: Vec::new() }));
        set.ttl = ttl;
        let new: Vec<_> = data.into_iter().filter(|data| !set.data.contains(data)).collect();
        set.data.extend(new);
    }
    let replaced = state
        .record_sets()
        .keys()
        .filter(|key| replace && key.0.is_within(zone) && !wanted.contains_key(key));
    let changes = replaced.map(|key| (key, None)).chain(wanted.iter().map(|(key, set)| (key, Some(set))));
    let (mut bodies, mut batch) = (Vec::new(), Batch::default());
    let finish = |batch: Batch| batch.into_bodies().map_err(|error| ApiFailure::internal(error.to_string()));
    for ((name, kind), set) in changes {
        if batch.operations.len() == PART_MAX {
            bodies.extend(finish(std::mem::take(&mut batch))?);
        }
        let key = Key::RecordSet(name.clone(), *kind);
        let Some(set) = set else {
            batch.delete(state, key);
            continue;
        };
        let mut spec = Spec::from(with_records(state, &key, set));
        spec.prepare(&key, state.spec(&key))
            .map_err(|error| ApiFailure::invalid(format!("{name}: {error}")))?;
        batch.put(state, key, &spec);
    }
    bodies.extend(finish(batch)?);
    Ok(bodies)
}
