//! The cluster as a whole: health, status, settings, leaving and leadership.

use futures_util::future::join_all;
use pangolin_core::{
    Body, Object,
    decide::safe_defaults::targets_to_verify,
    explain::upgrade::{upgrade_notes, verification_note},
    model::{Key, UpgradeChange},
    values::feature,
};
use pangolin_raft::ServerState;
use pangolin_wire::{
    Autopilot, Checkpoint, Code, Disband, Health, Issuer, Leave, Settings, TransferLeader, TransferredLeader,
    UpgradeAction, UpgradeNotes,
    endpoints::{
        GetAutopilot, GetHealth, GetInternalIssuer, GetSettings, GetStatus, GetUpgradeNotes, PostAutopilot,
        PostDisband, PostLeaderTransfer, PostLeave, PostUpgrade,
    },
};

use crate::{
    call::{App, Call},
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    settings::without_blocking,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add_public::<GetHealth>(|app, _| Box::pin(async { health(app) }));
    routes.add(status);
    routes.add(settings);
    routes.add(issuer);
    routes.add(autopilot);
    routes.add(set_autopilot);
    routes.add(leave);
    routes.add(disband);
    routes.add(transfer);
    routes.add(upgrade);
    routes.add(show_upgrade_notes);
}

/// Reports that this node responds. Load balancers and health checks have no credentials.
fn health(app: &App) -> Reply<GetHealth> {
    let revision = app.cluster.state().revision();
    let raft = app.cluster.status();
    let leads = raft.state == ServerState::Leader;
    let checkpoint = app.cluster.hashes().last().copied().map(Checkpoint::from);
    let health = Health { revision, leader: app.cluster.leader(), term: raft.term, leads, checkpoint };
    Ok(ApiResponse::new(revision, "this node is running", health))
}

async fn status(call: CallTo<GetStatus>) -> Reply<GetStatus> {
    let mut status = call.app.node.status().await?;
    status.deadlines = super::deadlines::with_effect(&call).await?;
    Ok(ApiResponse::new(call.state.revision(), status.quorum.summary.clone(), status))
}

async fn settings(call: CallTo<GetSettings>) -> Reply<GetSettings> {
    let settings = call.state.settings().ok_or_else(|| ApiFailure::not_found(&Object::Cluster))?;
    let settings = Settings {
        zone: settings.zone.clone(),
        control_host: settings.control_host.clone(),
        tunnel_network: settings.tunnel_network,
        ttl: settings.ttl,
    };
    Ok(ApiResponse::new(call.state.revision(), "cluster settings", settings))
}

/// The certificate is not secret: every visitor receives it in the TLS handshake.
async fn issuer(call: CallTo<GetInternalIssuer>) -> Reply<GetInternalIssuer> {
    let cluster = call.state.cluster().ok_or_else(|| ApiFailure::not_found(&Object::Cluster))?;
    let issuer = Issuer::new(&cluster.issuer.certificate);
    Ok(ApiResponse::new(call.state.revision(), "certificate of the internal issuer", issuer))
}

async fn autopilot(call: CallTo<GetAutopilot>) -> Reply<GetAutopilot> {
    let autopilot = Autopilot::from(call.state.autopilot());
    Ok(ApiResponse::new(call.state.revision(), "autopilot settings", autopilot))
}

async fn set_autopilot(call: CallTo<PostAutopilot>) -> Reply<PostAutopilot> {
    let changed = call.patch_with(&Key::Cluster, call.body()?).await?;
    let message = "autopilot settings updated";
    Ok(ApiResponse::new(changed.revision, message, Autopilot::from(changed.state.autopilot())))
}

/// Responds when only this node is left.
async fn disband(call: CallTo<PostDisband>) -> Reply<PostDisband> {
    let Disband { cluster } = call.body()?;
    let own = call.app.cluster.status().node;
    let others: Vec<_> = call.state.nodes().keys().copied().filter(|id| *id != own).collect();
    let warning = call.state.gateway_removal_warning(&others, super::now());
    call.app.node.disband(cluster, call.cause(), call.request_id()).await?;
    let message = "cluster disbanded: this node is all that is left";
    Ok(ApiResponse::without_data(call.app.cluster.state().revision(), message).with_warnings(warning))
}

async fn leave(call: CallTo<PostLeave>) -> Reply<PostLeave> {
    let Leave { node_id } = call.body()?;
    if let Some(id) = node_id {
        super::node::find_or_removed(&call, id)?;
    }
    let leaving = node_id.unwrap_or_else(|| call.app.cluster.status().node);
    // The cluster ends with its last node.
    let warning =
        call.state.gateway_removal_warning(&[leaving], super::now()).filter(|_| call.state.nodes().len() > 1);
    call.app.node.leave(node_id, call.cause(), call.request_id()).await?;
    let who = node_id.map_or_else(|| "this node".to_owned(), |id| call.name(&Key::Node(id)));
    let message = format!("{who} has left the cluster");
    Ok(ApiResponse::without_data(call.app.cluster.state().revision(), message).with_warnings(warning))
}

async fn show_upgrade_notes(call: CallTo<GetUpgradeNotes>) -> Reply<GetUpgradeNotes> {
    let state = call.state.clone();
    let mut notes = without_blocking(move || Ok(upgrade_notes(&state))).await?;
    if call.state.feature_level() < feature::EIGHTH {
        notes.extend(verification_notes(&call).await);
    }
    Ok(ApiResponse::new(
        call.state.revision(),
        "what changes when the upgrade is finished",
        UpgradeNotes { notes },
    ))
}

/// Tests the targets that the end of the upgrade would verify. All tests run at once, because the client waits.
async fn verification_notes(call: &Call) -> Vec<String> {
    const TESTS_MAX: usize = 256;
    let note = |(position, id)| async move {
        let problem = if position < TESTS_MAX {
            call.app.node.test_certificate(id).await.problem
        } else {
            Some("it is tested only then, and is verified if it passes".to_owned())
        };
        verification_note(&call.state, id, problem.as_deref())
    };
    let notes: Vec<_> = targets_to_verify(&call.state).enumerate().map(note).collect();
    join_all(notes).await.into_iter().flatten().collect()
}

/// One step of a rolling upgrade. `pangolinctl upgrade run` sends the steps.
async fn upgrade(call: CallTo<PostUpgrade>) -> Reply<PostUpgrade> {
    let (change, message) = match call.body()? {
        UpgradeAction::Start => (UpgradeChange::Started { rollback: false }, "upgrade started".to_owned()),
        UpgradeAction::Rollback => (UpgradeChange::Started { rollback: true }, "rollback started".to_owned()),
        UpgradeAction::Begin { node_id } => (
            UpgradeChange::NodeBegun(node_id),
            format!("upgrade of {} started", call.name(&Key::Node(node_id))),
        ),
        UpgradeAction::Done { node_id } => (
            UpgradeChange::NodeDone(node_id),
            format!("upgrade of {} finished", call.name(&Key::Node(node_id))),
        ),
        UpgradeAction::EndRollback => {
            if call.state.upgrade().is_some_and(|upgrade| !upgrade.rollback) {
                return Err(ApiFailure::new(Code::Conflict, "an upgrade is under way, not a rollback"));
            }
            (UpgradeChange::Finished, "rollback finished".to_owned())
        }
        UpgradeAction::Finish => {
            call.app.node.finish_upgrade(call.cause()).await?;
            let level = call.app.cluster.state().feature_level();
            let warning = (level < feature::NEWEST)
                .then(|| "some nodes have an earlier version: upgrade them, and run this again".to_owned());
            let message = format!("upgrade finished, feature level {level}");
            return Ok(ApiResponse::without_data(call.app.cluster.state().revision(), message)
                .with_warnings(warning));
        }
    };
    let changed = call.write_command(Body::Upgrade(change)).await?;
    Ok(ApiResponse::without_data(changed.revision, message))
}

async fn transfer(call: CallTo<PostLeaderTransfer>) -> Reply<PostLeaderTransfer> {
    let TransferLeader { to } = call.body()?;
    if let Some(id) = to
        && !call.state.nodes().contains_key(&id)
    {
        return Err(ApiFailure::not_found(&Object::Node(id)));
    }
    let node_id = call.app.node.transfer_leader(to, call.cause(), call.request_id()).await?;
    let message = format!("{} leads", call.name(&Key::Node(node_id)));
    Ok(ApiResponse::new(call.app.cluster.state().revision(), message, TransferredLeader { node_id }))
}
