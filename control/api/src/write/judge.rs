//! The stage that applies a change to a copy of the state, and finds what it opens and harms.
//!
//! An opening needs a recent sign-in of a session, and becomes a warning. A harm is refused, or becomes a question for the next stage.

use std::{collections::BTreeSet, sync::Arc};

use pangolin_core::{
    Body, ClusterState, Refusal, Revision,
    access::summary::changed_dead_rules,
    edit::{
        application_warnings::application_warnings,
        credential_warnings::{credential_warnings, outliving_credentials},
        ended_access::ended_credentials,
        harms::{Circumstances, Harm, harms},
        openings::{self, Judgement, Opening},
        restriction::{record_changes, site_warnings},
        revert::{
            Reversal,
            deadline::{Edit, Revert, Timeline},
        },
        rule_sites,
        trust::KeptTrust,
    },
    model::{
        Batch, BatchRefusal, Fault, Key,
        deadline::DeadlineChange,
        problems::{Page, Remedy},
    },
    state::tenancy::usage,
    values::{shell_word, shortened},
};
use pangolin_raft::ProposeError;
use pangolin_wire::{Code, HarmInfo};

use super::{Change, Findings, consent::Consequence, preview::no_preview};
use crate::{
    call::Call,
    deadlines::{PreparedBatch, named_keys, prefix::no_deadline},
    failure::ApiFailure,
    permission,
    settings::{in_place, require_floor},
    view::View,
    warning,
};

/// Most operations of a batch that is judged on a thread that also serves visitors.
const INLINE_MAX: usize = 16;

/// A change that the judge has seen. Its fields are private, so nothing else can create one.
pub(super) struct Judged {
    commands: Commands,
    questions: Vec<HarmInfo>,
}

/// What is proposed for a judged change.
pub(super) struct Commands {
    /// The state on which they are based.
    pub(super) before: Arc<ClusterState>,
    pub(super) bodies: Vec<Body>,
    pub(super) kind: CommandKind,
    /// What the response gets after their success.
    pub(super) findings: Findings,
}

/// How commands are proposed.
pub(super) enum CommandKind {
    /// The parts of a long batch, and then the command with the ID of the request, which names these objects.
    Usual { named: Vec<Key> },
    /// The commands of a restore, or of the undo of a revision.
    Reversal { undone: Option<Revision> },
}

impl Judged {
    /// Returns what the request must confirm.
    pub(super) fn questions(&self) -> &[HarmInfo] {
        &self.questions
    }

    pub(super) fn into_commands(self) -> Commands {
        self.commands
    }
}

/// Judges a change. With `is_dry_run`, nothing will be proposed.
pub(super) async fn judge(call: &Call, change: Change<'_>, is_dry_run: bool) -> Result<Judged, ApiFailure> {
    let judge = Judge { call, is_dry_run };
    let usual = match (call.request.is_pangolin, call.request.confirmed.is_import()) {
        (true, _) => Consequence::RefuseOrWarn,
        (false, true) => Consequence::Ask,
        (false, false) => Consequence::RefuseOrAsk,
    };
    match change {
        Change::Settings { state, batch, edit } => judge.batch(state, batch, edit, usual).await,
        Change::Import { state, batch } => judge.batch(state, batch, None, Consequence::Ask).await,
        _ if call.request.revert_after.is_some() => Err(no_deadline("this change")),
        _ if call.request.is_preview => Err(no_preview("this change")),
        Change::Command(body) => judge.command(body, usual),
        Change::Reversal { state, reversal, undone } => judge.reversal(state, reversal, undone).await,
        Change::Revert { state, revert } => judge.revert(state, *revert),
    }
}

struct Judge<'a> {
    call: &'a Call,
    is_dry_run: bool,
}

/// The result of comparing two states.
struct Comparison {
    judgement: Judgement,
    harms: Vec<Harm>,
}

impl Judge<'_> {
    async fn batch(
        &self,
        before: Arc<ClusterState>,
        mut batch: Batch,
        edit: Option<Edit<'_>>,
        consequence: Consequence,
    ) -> Result<Judged, ApiFailure> {
        let call = self.call;
        self.check_level(&before, &batch).await?;
        let named = named_keys(&batch);
        let trust = KeptTrust::needed_by(&before, &batch);
        let earlier = trust.as_ref().and_then(|trust| self.keep_trust(&before, trust, &mut batch));
        let is_long = batch.operations.len() > INLINE_MAX;
        let mut on_copy = || -> Result<_, ApiFailure> {
            let changed = batch.changes().map(|operation| operation.key.clone()).collect();
            // A batch also states the restrictions that its changes put on sites.
            let mut notes = record_changes(&before, &mut batch)?;
            let mut after = before
                .preview_settings(&batch, call.actor())
                .map_err(|refusal| refused(View { state: &before, ..call.view() }, &refusal))?;
            if call.request.revert_after.is_none() {
                let stated = after.clone();
                after.end_credentials_of_public_resources(&before);
                notes.extend(ended_credentials(&stated, &after));
            }
            rule_sites::check_names(&before, &after)?;
            notes.extend(settings_warnings(&before, &after));
            let comparison = self.compare(&before, &after, Some(&changed));
            comparison.judgement.add_conditions(&before, &mut batch);
            Ok((after, comparison, notes))
        };
        let (after, Comparison { judgement, mut harms }, mut notes) =
            if is_long { in_place(on_copy) } else { on_copy() }?;
        // Only the present decides about a refusal, because the temporary change might be kept.
        let consequence = consequence.after_refusals(&harms)?;
        if call.request.revert_after.is_none() {
            harms.extend(self.harms_after_deadlines(&before, &after, &named, &harms));
        }
        let questions = consequence.questions(&harms)?;
        self.check_sign_in(&judgement.openings, "this change gives access, so it")?;

        notes.extend(trust.and_then(|trust| trust_note(&before, &trust)));
        notes.extend(call.org_rule_warnings(&before, &after));
        notes.extend(rule_sites::warnings(&before, &after, || call.app.node.situation()));
        notes.extend(call.recreated_target_warnings(&before, &after));
        notes.extend(call.check_new_ports(&before, &after, self.is_dry_run).await?);
        let PreparedBatch { bodies, notes: later, temporary } =
            Box::pin(call.prepare_batch(&before, batch, &named, edit)).await?;
        let bodies = earlier.into_iter().chain(bodies).collect();
        notes.extend(later);
        if let Some(change) = temporary {
            // The leader reverts it without the caller, and waits for no confirmation.
            self.check_sign_in(&change.later_openings, "the revert of this change gives access, so it")?;
            notes.extend(ended_credentials(&after, &change.during));
            let later = in_place(|| self.compare_states(&change.during, &change.reverted, None)).harms;
            notes.extend(shortened(
                later.iter().map(|harm| format!("after the deadline, {}", harm.text)).collect(),
            ));
        }
        let findings = findings(judgement.openings, &harms, notes);
        Ok(Judged {
            commands: Commands { before, bodies, kind: CommandKind::Usual { named }, findings },
            questions,
        })
    }

    /// Adds the trust in the first organisation to a batch. For a batch with a deadline, returns it as a command to propose before
    /// the batch, because the new organisation stays after the deadline. That command has no effect on its own.
    fn keep_trust(&self, before: &ClusterState, trust: &KeptTrust, batch: &mut Batch) -> Option<Body> {
        if self.call.request.revert_after.is_none() {
            trust.add_to(before, batch);
            return None;
        }
        let mut permanent = Batch::default();
        trust.add_to(before, &mut permanent);
        Some(Body::Batch(Box::new(permanent)))
    }

    /// Judges another command. It can only open what it contains, so its openings matter only for sessions.
    fn command(&self, body: Body, consequence: Consequence) -> Result<Judged, ApiFailure> {
        let state = self.call.app.cluster.state();
        let mut before = state.at(self.call.app.cluster.log_time());
        // Accounts record the revision at which their sessions have ended.
        before.advance(before.revision().index + 1);
        // After a refusal, `dispatch` tries again if there is a newer state.
        let after = before
            .after(body.clone(), self.call.actor())
            .map_err(|refusal| self.call.view().refused(&refusal))?;
        let Comparison { judgement, harms } = self.compare(&before, &after, Some(&BTreeSet::new()));
        let questions = consequence.questions(&harms)?;
        self.check_sign_in(&judgement.openings, "this change gives access, so it")?;
        let mut notes = application_warnings(&before, &after);
        notes.extend(outliving_credentials(&before, &after));
        if matches!(&body, Body::Deadline(change) if matches!(**change, DeadlineChange::Kept(_))) {
            notes.extend(ended_credentials(&before, &after));
        }
        let findings = findings(Vec::new(), &harms, notes);
        let kind = CommandKind::Usual { named: Vec::new() };
        Ok(Judged { commands: Commands { before: state, bodies: vec![body], kind, findings }, questions })
    }

    /// Judges a restore or an undo. Its route always needs a recent sign-in, and describes its openings.
    async fn reversal(
        &self,
        before: Arc<ClusterState>,
        reversal: &Reversal,
        undone: Option<Revision>,
    ) -> Result<Judged, ApiFailure> {
        require_floor(&before)?;
        let after = &reversal.after;
        let (harms, mut notes) =
            in_place(|| (self.compare(&before, after, None).harms, settings_warnings(&before, after)));
        // A restore must not depend on the other nodes.
        if undone.is_some() {
            notes.extend(self.call.check_new_ports(&before, after, self.is_dry_run).await?);
        }
        let questions = Consequence::Ask.questions(&harms)?;
        let findings = findings(Vec::new(), &harms, notes);
        let bodies = reversal.bodies.clone();
        Ok(Judged {
            commands: Commands { before, bodies, kind: CommandKind::Reversal { undone }, findings },
            questions,
        })
    }

    fn revert(&self, before: Arc<ClusterState>, revert: Revert) -> Result<Judged, ApiFailure> {
        let Comparison { judgement, harms } = in_place(|| self.compare(&before, &revert.after, None));
        self.check_sign_in(&judgement.openings, "the revert gives access, so it")?;
        let questions = Consequence::Warn.questions(&harms)?;
        let bodies =
            revert.into_bodies().map_err(|error| ApiFailure::new(Code::TooLarge, error.to_string()))?;
        let findings = findings(judgement.openings, &harms, Vec::new());
        let kind = CommandKind::Usual { named: Vec::new() };
        Ok(Judged { commands: Commands { before, bodies, kind, findings }, questions })
    }

    /// Returns the harms that a change has only when the temporary changes of its resources have been reverted.
    fn harms_after_deadlines(
        &self,
        before: &ClusterState,
        after: &ClusterState,
        named: &[Key],
        known: &[Harm],
    ) -> Vec<Harm> {
        let resource_of = |key: &Key| match key {
            Key::Resource(id) => Some(*id),
            Key::Target(id) => {
                after.target_spec(*id).or(before.target_spec(*id)).map(|target| target.resource_id)
            }
            _ => None,
        };
        let resources: BTreeSet<_> = named.iter().filter_map(resource_of).collect();
        let mut temporary = before.deadlines().pending.values().flat_map(|deadline| &deadline.objects);
        if resources.is_empty()
            || !temporary.any(|object| resource_of(&object.key).is_some_and(|id| resources.contains(&id)))
        {
            return Vec::new();
        }
        let mut later = in_place(|| match (Timeline::of(before).end(), Timeline::of(after).end()) {
            (Some(without), Some(with)) => self.compare_states(without, with, None).harms,
            _ => Vec::new(),
        });
        later.retain(|harm| !known.iter().any(|known| (known.code, &known.key) == (harm.code, &harm.key)));
        let in_future =
            |harm: Harm| Harm { text: format!("once a temporary change has ended, {}", harm.text), ..harm };
        later.into_iter().map(in_future).collect()
    }

    /// Compares two states, and adds the harms that the route has found.
    fn compare(
        &self,
        before: &ClusterState,
        after: &ClusterState,
        named: Option<&BTreeSet<Key>>,
    ) -> Comparison {
        let mut comparison = self.compare_states(before, after, named);
        comparison.harms.extend(self.call.findings.lock().harms_of_route.iter().cloned());
        comparison
    }

    fn compare_states(
        &self,
        before: &ClusterState,
        after: &ClusterState,
        named: Option<&BTreeSet<Key>>,
    ) -> Comparison {
        let node = &self.call.app.node;
        let circumstances = Circumstances {
            actor: &self.call.principal.actor,
            named,
            now: self.call.app.cluster.log_time(),
            unknown_conditions: &|| node.situation().unknown_conditions(),
            private_authority: &|certificate| node.certificates().private_authority(certificate),
        };
        // The time of the state is that of its last entry, and a ban might have expired since then.
        let mut judgement = openings::judge(&before.at(circumstances.now), after);
        let harms = harms(before, after, &mut judgement, circumstances);
        Comparison { judgement, harms }
    }

    async fn check_level(&self, state: &ClusterState, batch: &Batch) -> Result<(), ProposeError> {
        // The cluster might reach the floor before the proposal, but the batch is based on this state.
        require_floor(state)?;
        let needed = batch.feature_level();
        let committed = state.feature_level();
        if needed > committed && needed > self.call.latest().await.feature_level() {
            return Err(ProposeError::Level { what: "this change", needed, committed });
        }
        Ok(())
    }

    /// Refuses openings for a session without a recent sign-in. A form shows its preview before it asks for the second factor.
    fn check_sign_in(&self, openings: &[Opening], subject: &str) -> Result<(), ApiFailure> {
        if openings.is_empty() || self.is_dry_run || permission::is_recent(self.call) {
            return Ok(());
        }
        Err(permission::needs_recent_sign_in(subject))
    }
}

/// Returns the warnings that follow from the settings of two states alone.
fn settings_warnings(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    [
        shortened(site_warnings(before, after)),
        credential_warnings(before, after),
        changed_dead_rules(before, after),
    ]
    .concat()
}

/// Returns the warning about the kept trust, if the cluster has addresses that can move. The first organisation can be a customer's.
fn trust_note(state: &ClusterState, trust: &KeptTrust) -> Option<String> {
    let org = &trust.org;
    let has_effect = state.nodes().len() > 1
        && state.topology().all_public_addresses().any(|address| !address.is_loopback());
    has_effect.then(|| {
        format!(
            "org {org} stays trusted, so the failed checks of its sites can move addresses. If it is not your own, run \
             `pangolinctl settings org {org} --trust-checks false`"
        )
    })
}

/// A harm that is saved is also a warning, because `--yes` confirms it unseen.
fn findings(openings: Vec<Opening>, harms: &[Harm], notes: Vec<String>) -> Findings {
    let harms = shortened(harms.iter().map(|harm| harm.text.clone()).collect::<Vec<String>>());
    Findings { openings, notes: warning::plain(harms.into_iter().chain(notes)).collect() }
}

/// Returns the refusal to delete a site or a domain that an application of the same organisation uses, with a remedy.
fn still_used(view: View<'_>, refusal: &BatchRefusal) -> Option<ApiFailure> {
    let state = view.state;
    let (Key::Site(_) | Key::Domain(_), Fault::InUse(user)) = (&refusal.key, &refusal.fault) else {
        return None;
    };
    let resource = match user {
        Key::Resource(id) => *id,
        Key::Target(id) => state.targets().get(id)?.resource,
        _ => return None,
    };
    let resource =
        state.resources().get(&resource).filter(|known| state.owner(&refusal.key) == Some(&known.org))?;
    let host = &resource.host;
    let name = |key: &Key| match key {
        Key::Resource(_) => format!("the application {host}"),
        _ => view.name(key),
    };
    let page = Page::RemoveResource { resource: resource.id };
    let remedy = Remedy::new("remove that application", format!("unpublish {}", shell_word(host)), page);
    Some(ApiFailure::of_problem(refusal, name).remedy(remedy))
}

/// Adds what the state knows about a refusal. An organisation at its limit gets its number of objects, which can be above the limit.
fn refused(view: View<'_>, refusal: &Refusal) -> ApiFailure {
    if let Refusal::Batch(problem) = refusal
        && let Some(failure) = still_used(view, problem)
    {
        return failure;
    }
    let mut failure = view.refused(refusal);
    if let Refusal::Batch(problem) = refusal
        && let (Fault::Quota(org, _), "objects") = (&problem.fault, problem.field.as_str())
    {
        failure.message += &format!(", and it has {}", usage(view.state, org).objects);
    }
    failure
}
