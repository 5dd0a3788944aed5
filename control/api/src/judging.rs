//! The consequences of what a change opens: a session needs a recent sign-in, and the response has warnings.
//!
//! Every proposal of a route passes here, so routes need no code for it. By default, a request names the new values that it
//! contains, and gets a warning for lost protection and side effects. A route that knows better calls
//! [`Call::take_warnings`].

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pangolin_core::{
    Body, ClusterState, Refusal, Revision,
    access::summary::changed_dead_rules,
    edit::{
        application_warnings::application_warnings,
        credential_warnings::credential_warnings,
        lockouts::new_lockouts,
        neighbours::exposed_services,
        openings::{Judgement, Opening, judge},
        restriction::{record_changes, site_warnings},
        rule_sites,
    },
    model::{
        Batch, BatchRefusal, Fault, Key,
        problems::{Page, Remedy},
    },
    state::tenancy::usage,
    values::{shell_word, shortened, sort},
};

use crate::{
    call::Call,
    effects::opening_text,
    failure::ApiFailure,
    permission,
    routes::now,
    settings::without_blocking,
    warning::{self, Warning},
};

/// Most operations of a batch that is judged on a thread that also serves visitors.
const INLINE_MAX: usize = 16;

/// What was found about the changes of a request, and is not yet in its response.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) openings: Vec<Opening>,
    /// Warnings about what sites declare, and about nodes that have not checked the ports that the change opens.
    pub(crate) notes: Vec<Warning>,
}

/// The findings of a request. Its handler adds to them, and its response gets them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedFindings(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    findings: Mutex<Findings>,
    /// The revisions of the request that an undo can revert.
    undoable: Mutex<Vec<Revision>>,
}

impl SharedFindings {
    fn lock(&self) -> MutexGuard<'_, Findings> {
        self.0.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a change that an undo can revert.
    pub(crate) fn add_undoable(&self, revision: Revision) {
        self.0.undoable.lock().unwrap_or_else(PoisonError::into_inner).push(revision);
    }

    /// Returns the revision whose undo reverts all changes of the request.
    pub(crate) fn undo(&self) -> Option<Revision> {
        let undoable = self.0.undoable.lock().unwrap_or_else(PoisonError::into_inner);
        if let [only] = undoable[..] { Some(only) } else { None }
    }

    /// Adds the findings about a change that was made.
    pub(crate) fn add(&self, Findings { openings, notes }: Findings) {
        let mut all = self.lock();
        all.openings.extend(openings);
        all.notes.extend(notes);
    }

    /// Returns all warnings of a response. `own` are those of the route.
    pub(crate) fn with(&self, own: Vec<Warning>) -> Vec<Warning> {
        let Findings { openings, notes } = std::mem::take(&mut *self.lock());
        let mut all: Vec<Warning> =
            warning::plain(warnings(openings, |opening| opening.kind.is_direct())).collect();
        for warning in own.into_iter().chain(notes) {
            if !all.contains(&warning) {
                all.push(warning);
            }
        }
        all
    }
}

/// Returns the texts of the openings that a request has not named. Side effects are first, because long lists are shortened.
pub(crate) fn warnings(mut openings: Vec<Opening>, is_named: impl Fn(&Opening) -> bool) -> Vec<String> {
    openings.retain(|opening| !is_named(opening));
    sort::by_key(&mut openings, |opening| opening.kind.is_direct());
    let mut texts: Vec<String> = openings.iter().map(opening_text).collect();
    texts.dedup();
    shortened(texts)
}

/// Returns the refusal to delete a site or a domain that an application of the same organisation uses, with their names.
fn still_used(state: &ClusterState, refusal: &BatchRefusal) -> Option<ApiFailure> {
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
    let name = |key: &Key| match (key, state.name_of(key)) {
        (Key::Target(_), Some(address)) => format!("target {address} of {host}"),
        (Key::Resource(_), _) => format!("the application {host}"),
        (_, Some(name)) => format!("{} {name}", key.kind().as_str()),
        (_, None) => key.to_string(),
    };
    let page = Page::RemoveResource { resource: resource.id };
    let remedy = Remedy::new("remove that application", format!("unpublish {}", shell_word(host)), page);
    Some(ApiFailure::of_problem(refusal, name).remedy(remedy))
}

/// Adds what the state knows about a refusal. An organisation at its limit gets its number of objects, which can be above the limit.
fn refused(state: &ClusterState, refusal: Refusal) -> ApiFailure {
    if let Refusal::Batch(problem) = &refusal
        && let Some(failure) = still_used(state, problem)
    {
        return failure;
    }
    let mut failure = ApiFailure::from(refusal.clone());
    if let Refusal::Batch(problem) = refusal
        && let (Fault::Quota(org, _), "objects") = (&problem.fault, problem.field.as_str())
    {
        failure.message += &format!(", and it has {}", usage(state, org).objects);
    }
    failure
}

impl Call {
    /// Completes a batch with the restrictions that it states, judges it, and makes it conditional on what the judge has read.
    pub(crate) async fn judge_batch(
        &self,
        state: Arc<ClusterState>,
        mut batch: Batch,
    ) -> Result<(Batch, Findings), ApiFailure> {
        let before = state.clone();
        let actor = self.actor();
        let is_long = batch.operations.len() > INLINE_MAX;
        let preview = move || {
            let mut notes = record_changes(&before, &mut batch)?;
            let after =
                before.preview_settings(&batch, actor).map_err(|refusal| refused(&before, refusal))?;
            rule_sites::check_names(&before, &after)?;
            notes.extend(shortened(site_warnings(&before, &after)));
            notes.extend(credential_warnings(&before, &after));
            notes.extend(changed_dead_rules(&before, &after));
            notes.extend(new_lockouts(&before, &after));
            notes.extend(exposed_services(&before, &after));
            // The time of the state is that of its last entry, and a ban might have expired since then.
            let judgement = judge(&before.at(now()), &after);
            judgement.add_conditions(&before, &mut batch);
            Ok((batch, after, judgement, notes))
        };
        let (batch, after, judgement, mut notes) =
            if is_long { without_blocking(preview).await? } else { preview()? };
        self.check_sign_in(&judgement)?;
        notes.extend(self.org_rule_warnings(&state, &after));
        notes.extend(rule_sites::warnings(&state, &after, || self.app.node.situation()));
        notes.extend(self.recreated_target_warnings(&state, &after));
        notes.extend(self.check_new_ports(&state, &after, self.request.is_preview).await?);
        Ok((batch, Findings { openings: judgement.openings, notes: warning::plain(notes).collect() }))
    }

    /// Judges another command. It can only open what it contains, so its openings matter only for sessions.
    pub(crate) fn judge_command(&self, body: &Body) -> Result<Findings, ApiFailure> {
        let mut before = self.app.cluster.state().at(now());
        // Accounts record the revision at which their sessions have ended.
        before.advance(before.revision().index + 1);
        if !permission::is_recent(self) {
            self.check_sign_in(&judge(&before, &before.after(body.clone(), self.actor())?))?;
        }
        let mut findings = Findings::default();
        if matches!(body, Body::Account(_) | Body::People(_) | Body::Identity(_) | Body::Oidc(_))
            && let Ok(after) = before.after(body.clone(), self.actor())
        {
            findings.notes.extend(warning::plain(application_warnings(&before, &after)));
        }
        Ok(findings)
    }

    fn check_sign_in(&self, judgement: &Judgement) -> Result<(), ApiFailure> {
        if judgement.openings.is_empty() || permission::is_recent(self) {
            Ok(())
        } else {
            Err(permission::needs_recent_sign_in("this change gives access, so it"))
        }
    }

    /// Returns the warnings about the changes so far, for a route that knows what its request has named.
    pub(crate) fn take_warnings(&self, is_named: impl Fn(&Opening) -> bool) -> Vec<String> {
        warnings(std::mem::take(&mut self.findings.lock().openings), is_named)
    }
}
