//! Backups of this node, restoring the catalog, and the recovery key.

use pangolin_wire::{BackupList, ChangeRecoveryKey, RestoreCatalog};

use crate::{
    call::Call, failure::ApiFailure, response::ApiResponse, route_table::RouteTable, widening::Change,
};

pub(super) fn routes(routes: &mut RouteTable) {
    routes.get("/node/backups", list);
    routes.put("/node/backup", create);
    routes.post("/node/backups/verify", verify);
    routes.post("/cluster/restore", restore);
    routes.post("/cluster/recovery-key", new_key);
}

async fn list(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let found = call.app.node.backups().list().await?;
    let (backups, pagination) = call.page(found.backups.into_iter())?;
    let list = BackupList { backups, pagination, ..found };
    ApiResponse::ok(call.state.revision(), "backups of this node", &list)
}

async fn create(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let backup = call.app.node.backups().create().await?;
    let message = format!("backup {} created and verified", backup.name);
    ApiResponse::created(call.app.cluster.state().revision(), message, &backup)
}

async fn verify(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let report = call.app.node.backups().verify().await?;
    let message = match report.problems.len() {
        0 => "all backups of this node can be restored".to_owned(),
        count => format!("{count} backups can't be restored"),
    };
    ApiResponse::ok(call.state.revision(), message, &report)
}

async fn restore(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let RestoreCatalog { at } = call.body()?;
    let restored = call.app.node.backups().restore(at, call.cause(), call.request_id()).await?;
    let message = match restored.from {
        Some(from) => format!("catalog restored from revision {from}"),
        None => "the catalog was already restored by an earlier attempt of this request".to_owned(),
    };
    let after = call.latest().await;
    let warnings = Change { before: &call.state, after: &after }.of_restore();
    Ok(ApiResponse::ok(after.revision(), message, &restored)?.with_warnings(warnings))
}

async fn new_key(call: Call) -> Result<ApiResponse, ApiFailure> {
    call.require_administrator()?;
    let backups = call.app.node.backups();
    let ChangeRecoveryKey { inactive, activate } = call.body()?;
    if let Some(public_key) = activate {
        let key = backups.activate_recovery_key(public_key, call.cause(), call.request_id()).await?;
        let message =
            format!("recovery key {} activated: new backups are encrypted with it", key.fingerprint);
        return ApiResponse::ok(call.app.cluster.state().revision(), message, &key);
    }
    if inactive {
        let key = backups.inactive_recovery_key()?;
        let message = format!("recovery key {} created: it is not active yet", key.fingerprint);
        return ApiResponse::ok(call.state.revision(), message, &key);
    }
    let key = backups.new_recovery_key(call.cause(), call.request_id()).await?;
    let message = format!("recovery key {} created: new backups are encrypted with it", key.fingerprint);
    ApiResponse::ok(call.app.cluster.state().revision(), message, &key)
}
