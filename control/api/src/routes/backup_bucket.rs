//! The bucket to which the nodes copy their backups.

use std::net::IpAddr;

use http::Uri;
use pangolin_core::{
    ClusterState,
    model::{BackupBucketSpec, Key, Settings as _, cluster::keyring::SealedPlace},
};
use pangolin_wire::{
    BackupBucket, BackupBucketStatus, BackupSummary, Code, SetBackupBucket,
    endpoints::{DeleteBackupBucket, GetBackupBucket, PostBackupBucketTest, PutBackupBucket},
};

use super::{
    backup::ask_for_summaries,
    identity::{encrypt, roots},
};
use crate::{
    backups::{TestedBucket, VersionDeletion},
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

/// Most bytes of the secret of an access key. Those of providers have less than 100.
const SECRET_MAX: usize = 1024;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(show);
    routes.add(set);
    routes.add(remove);
    routes.add(test_again);
}

fn stored(state: &ClusterState) -> Option<&BackupBucketSpec> {
    state.get(&Key::BackupBucket)
}

fn find(state: &ClusterState) -> Result<&BackupBucketSpec, ApiFailure> {
    stored(state).ok_or_else(|| {
        ApiFailure::new(Code::NotFound, "there is no backup bucket")
            .hint("Add one with `pangolinctl backup bucket set`.")
    })
}

fn render(state: &ClusterState) -> BackupBucketStatus {
    let backup_bucket = stored(state).map(|spec| BackupBucket {
        endpoint: spec.endpoint.clone(),
        bucket: spec.bucket.clone(),
        region: spec.region.clone(),
        prefix: spec.prefix.clone(),
        virtual_hosted: spec.virtual_hosted,
        key_id: spec.key_id.clone(),
        has_roots: !spec.roots.is_empty(),
        paused: spec.is_paused(state.revision().lineage),
    });
    BackupBucketStatus { backup_bucket }
}

async fn show(call: CallTo<GetBackupBucket>) -> Reply<GetBackupBucket> {
    Ok(ApiResponse::new(call.state.revision(), "backup bucket", render(&call.state)))
}

/// Returns the checked settings of a request, with the encrypted secret.
fn wanted(
    call: &Call,
    state: &ClusterState,
    request: SetBackupBucket,
) -> Result<BackupBucketSpec, ApiFailure> {
    let before = stored(state);
    let key_id = request.key_id.or_else(|| before.map(|before| before.key_id.clone()));
    let pem = request.roots.as_deref().map(str::trim);
    let mut spec = BackupBucketSpec {
        endpoint: request.endpoint,
        bucket: request.bucket,
        region: request.region.unwrap_or_default(),
        prefix: request.prefix.unwrap_or_default(),
        virtual_hosted: request.virtual_hosted,
        key_id: key_id.ok_or_else(|| ApiFailure::invalid("the access key is missing").field("keyId"))?,
        secret: None,
        roots: pem.filter(|pem| !pem.is_empty()).map(roots).transpose()?.unwrap_or_default(),
        lineage: state.revision().lineage,
    };
    spec.prepare(&Key::BackupBucket, None)?;
    if let Some(before) = before.filter(|before| pem.is_none() && before.endpoint == spec.endpoint) {
        spec.roots.clone_from(&before.roots);
    }
    let invalid = |message: &str| ApiFailure::invalid(message).field("secret");
    spec.secret = match (request.secret.as_deref().map(str::trim), before) {
        (Some(secret), _) if !(1..=SECRET_MAX).contains(&secret.len()) => {
            return Err(invalid(&format!("invalid secret: use 1 to {SECRET_MAX} bytes")));
        }
        (Some(secret), _) => Some(encrypt(call, &SealedPlace::Password(Key::BackupBucket), secret)?),
        (None, Some(before)) if before.has_same_account(&spec) => before.secret.clone(),
        // Otherwise, anyone who does not know the secret could collect its signatures at their own server.
        (None, Some(_)) => {
            return Err(invalid("another endpoint, access key or CA certificate needs the secret again"));
        }
        (None, None) => return Err(invalid("the secret of the access key is missing")),
    };
    Ok(spec)
}

/// Warns if requests travel through a network without TLS.
fn plain_text_warning(endpoint: &str) -> Option<String> {
    let url: Uri = endpoint.parse().ok()?;
    let host = url.host()?.trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    (url.scheme_str() == Some("http") && !is_local).then(|| {
        format!(
            "requests are sent to {host} without encryption, so others in that network can replace or delete the \
             encrypted backups: use https://"
        )
    })
}

fn unused_warning(node: &BackupSummary) -> Option<String> {
    let name = &node.name;
    match &node.own_bucket {
        Some(own) => Some(format!(
            "node {name} uses the bucket {own} instead, because its pangolin.toml has `[backup.s3]`"
        )),
        None if node.enabled => None,
        None => Some(format!("node {name} creates no backups, because its pangolin.toml disables them")),
    }
}

/// Returns the end of a message about a test.
fn versions_note(versions: &VersionDeletion) -> &'static str {
    match versions {
        VersionDeletion::Works => "; the access key can also delete old versions",
        VersionDeletion::NotTested => {
            "; deleting old versions was not tested, because the store reports none"
        }
        VersionDeletion::Refused(_) => "",
    }
}

fn versions_warning(versions: &VersionDeletion) -> Option<String> {
    let VersionDeletion::Refused(error) = versions else { return None };
    Some(format!(
        "the access key can't delete old versions, so deleted backups keep using space: {error}. Allow it to delete \
         versions, or add a lifecycle rule that does. With Object Lock, only such a rule helps"
    ))
}

async fn set(call: CallTo<PutBackupBucket>) -> Reply<PutBackupBucket> {
    let request = call.body()?;
    let state = call.latest().await;
    test_and_save(&call, wanted(&call, &state, request)?).await
}

async fn test_and_save(
    call: &Call,
    spec: BackupBucketSpec,
) -> Result<ApiResponse<BackupBucketStatus>, ApiFailure> {
    super::paused::refuse_in_practice(&call.state)?;
    let TestedBucket { node, versions } = call.app.node.backups().test_bucket(spec.clone()).await?;
    let changed = call.replace(&Key::BackupBucket, |_| Ok(Some(spec.clone().into()))).await?;
    let mut warnings = Vec::from_iter(plain_text_warning(&spec.endpoint));
    warnings.extend(versions_warning(&versions));
    warnings.extend(ask_for_summaries(call).await.nodes.iter().filter_map(unused_warning));
    let message =
        format!("backup bucket {} tested by node {node}, and saved{}", spec.bucket, versions_note(&versions));
    Ok(ApiResponse::new(changed.revision, message, render(&changed.state)).with_warnings(warnings))
}

/// Tests the stored settings, and lets this lineage use them. Returns the warnings.
pub(super) async fn resume(call: &Call) -> Result<Vec<String>, ApiFailure> {
    let spec = BackupBucketSpec { lineage: call.state.revision().lineage, ..find(&call.state)?.clone() };
    Ok(test_and_save(call, spec).await?.into_warnings())
}

async fn remove(call: CallTo<DeleteBackupBucket>) -> Reply<DeleteBackupBucket> {
    let changed = call.replace(&Key::BackupBucket, |state| find(state).map(|_| None)).await?;
    Ok(ApiResponse::without_data(changed.revision, "backup bucket removed; the files in it remain"))
}

async fn test_again(call: CallTo<PostBackupBucketTest>) -> Reply<PostBackupBucketTest> {
    let state = call.latest().await;
    super::paused::refuse_in_practice(&state)?;
    let spec = find(&state)?;
    let TestedBucket { node, versions } = call.app.node.backups().test_bucket(spec.clone()).await?;
    let message = format!(
        "node {node} can write, read, list and delete files in the bucket {}{}",
        spec.bucket,
        versions_note(&versions)
    );
    let warnings = Vec::from_iter(versions_warning(&versions));
    Ok(ApiResponse::without_data(state.revision(), message).with_warnings(warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_requests_to_other_hosts_get_a_warning() {
        for (endpoint, is_warned) in [
            ("http://nas.example:9000", true),
            ("https://nas.example:9000", false),
            ("http://localhost:9000", false),
            ("http://[::1]:9000", false),
        ] {
            assert_eq!(plain_text_warning(endpoint).is_some(), is_warned, "{endpoint}");
        }
    }
}
