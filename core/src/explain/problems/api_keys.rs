//! API keys that expire soon, or have just expired.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use super::Situation;
use crate::{
    model::{
        ApiKeySpec, Key,
        problems::{ClusterProblem, OrgTexts, Page, ProblemKind, Remedy},
        record::ApiKey,
    },
    state::{ClusterState, changes::Record as _},
    values::{Slug, Timestamp, shell_word, sort},
};

/// Longest time between the start of the warning and the expiry: enough for a holiday.
const KEY_NOTICE_MAX: Duration = Duration::from_secs(14 * 24 * 3600);
/// The warning covers at most the last of this many parts of the lifetime, so that a key for an hour is no problem at its creation.
const LIFETIME_PARTS: u32 = 4;

/// Finds the keys that are close to their expiry, and have no successor.
///
/// The warning lasts as long after the expiry as before it. It then ends, because a key for a single job is meant to expire.
pub(super) fn expiring(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let now = situation.median_clock();
    let keys = without_successor(state).into_iter();
    keys.filter_map(|(key, spec)| problem_of(state, key, spec, now)).collect()
}

/// Returns the keys for which no newer one with the same name and scope works at least as long.
fn without_successor(state: &ClusterState) -> Vec<(&ApiKey, &ApiKeySpec)> {
    let with_spec = |key| Some((key, spec_of(state, key)?));
    let mut keys: Vec<(&ApiKey, &ApiKeySpec)> = state.api_keys().values().filter_map(with_spec).collect();
    sort::by_key(&mut keys, |(key, _)| Reverse(key.created_at));
    let mut latest_ends: BTreeMap<(Option<&Slug>, &str), Timestamp> = BTreeMap::new();
    let mut current = Vec::new();
    for (key, spec) in keys {
        let latest = latest_ends.entry((spec.org_id.as_ref(), spec.name.as_str())).or_default();
        if spec.end() > *latest {
            *latest = spec.end();
            current.push((key, spec));
        }
    }
    current
}

fn spec_of<'a>(state: &'a ClusterState, key: &ApiKey) -> Option<&'a ApiKeySpec> {
    state.get(&Key::ApiKey(key.id.clone()))
}

fn problem_of(
    state: &ClusterState,
    key: &ApiKey,
    spec: &ApiKeySpec,
    now: Timestamp,
) -> Option<ClusterProblem> {
    let ApiKey { id, name, .. } = key;
    let end = spec.expires_at?.0;
    let notice = (end.since(key.created_at) / LIFETIME_PARTS).min(KEY_NOTICE_MAX);
    if now < end - notice || now >= end + notice {
        return None;
    }
    let (summary, cause) = if now < end {
        (format!("the API key {name:?} expires soon"), format!("programs can use it only until {end}"))
    } else {
        // The start of the problem follows the summary, and it is earlier than the expiry.
        (
            format!("the expired API key {name:?} is due for replacement"),
            format!("programs could use it only until {end}"),
        )
    };
    let remedy = "Replace it with a new key of the same name, or delete it.".to_owned();
    let scope = spec.org_id.as_ref().map_or_else(|| "--cluster".to_owned(), |org| format!("--org {org}"));
    let read_only = if spec.read_only { " --read-only" } else { "" };
    let create = format!("key create {} {scope}{read_only} --expires TIME", shell_word(name));
    let remedies = [
        Remedy::new("create the new key", create, Page::CreateApiKey),
        Remedy::new("delete this key", format!("key delete {id}"), Page::RevokeApiKey { id: id.clone() }),
    ];
    let problem =
        ClusterProblem::warning(ProblemKind::ApiKey, id, key.subject(state), (summary, cause, remedy))
            .with_org_texts(OrgTexts::SAME)
            .with_remedies(remedies);
    Some(ClusterProblem { since: Some(end - notice), ..problem })
}
