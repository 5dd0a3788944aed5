//! Import of a zone file.

use pangolin_core::{
    Body, Cause, ClusterState, Command, DnsName, Fence, HostName, Outcome, RequestId, Timestamp, codec,
    model::dns::DnsChange, record::RecordSet,
};
use pangolin_raft::{Proposal, ProposeError};
use pangolin_wire::{ImportRecords, ImportedRecords, endpoints::PostZoneImport};

use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    zones::ZoneRecords,
};

/// Largest encoded size of the record sets in one command, in bytes. While a node applies a command, it does nothing
/// else for the cluster.
const PART_MAX: usize = 32 * 1024;
/// Most values of one set in one command: four of the largest values use half of [`PART_MAX`].
const VALUES_MAX: usize = 4;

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
    let mut parts = split_into_changes(&zone, replace, sets);
    let last = parts.pop().ok_or_else(|| ApiFailure::internal("there is nothing to import"))?;
    if !parts.is_empty() {
        propose_all_but_last(&call, parts, &last).await?;
    }
    let changed = call.change_dns(last).await?;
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

/// Splits an import into changes. Small files only need one.
fn split_into_changes(zone: &HostName, replace: bool, sets: Vec<(DnsName, RecordSet)>) -> Vec<DnsChange> {
    let mut parts: Vec<Vec<(DnsName, RecordSet)>> = Vec::new();
    let mut size = 0;
    for (name, RecordSet { ttl, data }) in sets {
        for data in data.chunks(VALUES_MAX) {
            let set = (name.clone(), RecordSet { ttl, data: data.to_vec() });
            let bytes = codec::encode(&set).map_or(PART_MAX, |bytes| bytes.len());
            size += bytes;
            match parts.last_mut().filter(|_| size <= PART_MAX) {
                Some(part) => part.push(set),
                None => {
                    parts.push(vec![set]);
                    size = bytes;
                }
            }
        }
    }
    let parts = parts.into_iter().enumerate();
    // Only the first change can remove records.
    let change = |(number, sets)| DnsChange::RecordsImported {
        zone: zone.clone(),
        replace: replace && number == 0,
        sets,
    };
    parts.map(change).collect()
}

/// Proposes all changes of an import except the last one, if the cluster will accept all of them.
async fn propose_all_but_last(
    call: &Call,
    parts: Vec<DnsChange>,
    last: &DnsChange,
) -> Result<(), ApiFailure> {
    let cause = call.cause();
    let all: Vec<DnsChange> = parts.iter().chain([last]).cloned().collect();
    let (state, trial_cause) = (ClusterState::clone(&call.state), cause.clone());
    without_blocking(move || check_changes(state, &trial_cause, all)).await?;
    for (change, serial) in parts.into_iter().zip(2..) {
        // Each change has its own request id, so that a repeated request makes none of them twice.
        let request = Some(RequestId { serial, ..call.request_id() });
        let body = Body::Dns(Box::new(change));
        let proposal = Proposal { request, cause: cause.clone(), fence: Fence::None, body };
        if let Outcome::Refused(refusal) = call.app.cluster.propose(proposal).await?.outcome {
            return Err(ApiFailure::from(refusal)
                .hint("The records before this one were imported. Repeat the import."));
        }
    }
    Ok(())
}

/// Applies changes to a copy of the state.
fn check_changes(mut state: ClusterState, cause: &Cause, changes: Vec<DnsChange>) -> Result<(), ApiFailure> {
    for change in changes {
        let body = Body::Dns(Box::new(change));
        let (what, needed, committed) = (body.name(), body.feature_level(), state.feature_level());
        if needed > committed {
            return Err(ProposeError::Level { what, needed, committed }.into());
        }
        let command =
            Command { request: None, at: Timestamp(0), cause: cause.clone(), fence: Fence::None, body };
        let index = state.revision().index + 1;
        state.apply(index, &command).into_result()?;
    }
    Ok(())
}
