//! Backups of this node, restoring the catalog, and the recovery key.

use pangolin_wire::{
    BackupList, ChangeRecoveryKey, ChangedRecoveryKey, RestoreCatalog,
    endpoints::{GetBackups, PostBackupsVerify, PostRecoveryKey, PostRestore, PutBackup},
};

use crate::{
    call_to::{CallTo, Reply},
    response::ApiResponse,
    route_table::Routes,
    widening::Change,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(list);
    routes.add(create);
    routes.add(verify);
    routes.add(restore);
    routes.add(new_key);
}

async fn list(call: CallTo<GetBackups>) -> Reply<GetBackups> {
    let found = call.app.node.backups().list().await?;
    let (backups, pagination) = call.page(found.backups.into_iter())?;
    let list = BackupList { backups, pagination, ..found };
    Ok(ApiResponse::new(call.state.revision(), "backups of this node", list))
}

async fn create(call: CallTo<PutBackup>) -> Reply<PutBackup> {
    let backup = call.app.node.backups().create().await?;
    let message = format!("backup {} created and verified", backup.name);
    Ok(ApiResponse::new(call.app.cluster.state().revision(), message, backup))
}

async fn verify(call: CallTo<PostBackupsVerify>) -> Reply<PostBackupsVerify> {
    let report = call.app.node.backups().verify().await?;
    let message = match report.problems.len() {
        0 => "all backups of this node can be restored".to_owned(),
        count => format!("{count} backups can't be restored"),
    };
    Ok(ApiResponse::new(call.state.revision(), message, report))
}

async fn restore(call: CallTo<PostRestore>) -> Reply<PostRestore> {
    let RestoreCatalog { at } = call.body()?;
    let restored = call.app.node.backups().restore(at, call.cause(), call.request_id()).await?;
    let message = match restored.from {
        Some(from) => format!("catalog restored from revision {from}"),
        None => "the catalog was already restored by an earlier attempt of this request".to_owned(),
    };
    let after = call.latest().await;
    let warnings = Change { before: &call.state, after: &after }.of_restore();
    Ok(ApiResponse::new(after.revision(), message, restored).with_warnings(warnings))
}

async fn new_key(call: CallTo<PostRecoveryKey>) -> Reply<PostRecoveryKey> {
    let backups = call.app.node.backups();
    let ChangeRecoveryKey { inactive, activate } = call.body()?;
    if let Some(public_key) = activate {
        let key = backups.activate_recovery_key(public_key, call.cause(), call.request_id()).await?;
        let message =
            format!("recovery key {} activated: new backups are encrypted with it", key.fingerprint);
        return Ok(ApiResponse::new(
            call.app.cluster.state().revision(),
            message,
            ChangedRecoveryKey::Activated(key),
        ));
    }
    if inactive {
        let key = backups.inactive_recovery_key()?;
        let message = format!("recovery key {} created: it is not active yet", key.fingerprint);
        return Ok(ApiResponse::new(call.state.revision(), message, ChangedRecoveryKey::Created(key)));
    }
    let key = backups.new_recovery_key(call.cause(), call.request_id()).await?;
    let message = format!("recovery key {} created: new backups are encrypted with it", key.fingerprint);
    Ok(ApiResponse::new(call.app.cluster.state().revision(), message, ChangedRecoveryKey::Created(key)))
}
