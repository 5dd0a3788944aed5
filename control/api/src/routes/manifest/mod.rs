//! Manifests: export, apply and delete.
//!
//! A dry run and a request with `If-Match` also plan the document without its secrets. That plan is the same for every caller
//! and on every node, so it yields the [`review_tag`]. A caller who can only read gets no other plan, and a [`stand_in`] has the
//! rights that the preview of its changes needs.

pub(crate) mod planning;
mod review_tag;
pub(crate) mod stand_in;

use std::sync::Arc;

use pangolin_core::{
    ClusterState, Decision, Slug,
    edit::{
        manifest::{
            self, Drift, ErrorKind, Manifest, ManifestError, ManifestPlan, PlanOptions, PlannedChange,
        },
        openings::{Opening, OpeningKind},
        revert::deadline::{Edit, lasting_restrictions, permanent},
    },
    explain::why::Actors,
    model::{Batch, Kind, deadline::Deadline, record::Digest},
    state::rights::Right,
    values::{listed, shortened},
};
use pangolin_wire::{
    AppliedManifest, Code, ManifestAction, ManifestChange, ManifestDocument, ManifestField, ObjectExport,
    UnmanagedEntry,
    endpoints::{
        ApplyQuery, DeleteManifest, DeleteManifestQuery, GetExport, GetManifest, GetObjectExport,
        ObjectExportQuery, PutManifest,
    },
};
use serde_json::Value;

use self::{
    planning::{Options, Planned, Planner, Secrets, Unmanaged},
    review_tag::{Mismatch, ReviewTag, TagBuilder},
};
use crate::{
    call::{Call, Freshness, catch_up},
    call_to::{CallTo, Reply},
    deadlines::{
        info::{can_change, with_keep_advice},
        prefix::no_deadline,
    },
    failure::{ApiFailure, CHANGED},
    response::ApiResponse,
    route_table::Routes,
    tags,
    traffic::preview::{self, RESOURCES_MAX},
    write::{Change, preview::no_preview},
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add_slow(export_org);
    routes.add_slow(export_object);
    routes.add_slow(export);
    routes.add_slow(apply);
    routes.add_slow(delete);
}

impl From<ManifestError> for ApiFailure {
    fn from(error: ManifestError) -> Self {
        let message = error.to_string();
        let conflict = |reason| Self { reason: Some(reason), ..Self::new(Code::Conflict, "") };
        let failure = match error.kind {
            ErrorKind::Invalid | ErrorKind::Duplicate(_) => Self::invalid(""),
            ErrorKind::NeedsAdopt => conflict("needs_adopt").hint("To manage it here, add --adopt."),
            ErrorKind::NeedsTakeOver => conflict("needs_take_over").hint("To move it here, add --take-over."),
            ErrorKind::NeedsDeleteMany => {
                conflict("needs_delete_many").hint("To confirm, add --delete-many.")
            }
            ErrorKind::Refused(refusal) => (*refusal).into(),
        };
        Self { message, field: Some(error.path).filter(|path| !path.is_empty()), ..failure }
    }
}

fn not_found(org: &Slug, name: &Slug) -> ApiFailure {
    ApiFailure::new(Code::NotFound, format!("org {org} has no manifest {name}"))
}

fn can_administer(call: &Call, org: &Slug) -> bool {
    call.principal.rights.within(Some(org)) == Some(Right::Administer)
}

/// Returns the warnings for an export that differs from the current settings of an organisation.
fn omitted_changes(call: &Call, state: &ClusterState, org: &Slug) -> Vec<String> {
    let concerns = |deadline: &&Deadline| {
        deadline.objects.iter().any(|object| object.owner.as_ref().is_some_and(|(owner, _)| owner == org))
    };
    let text = |deadline: &Deadline| {
        let text = format!(
            "the export omits the temporary change {}, which `pangolinctl pending` shows",
            deadline.id
        );
        with_keep_advice(&text, deadline.id, can_change(&call.principal, deadline)).to_string()
    };
    shortened(state.deadlines().pending.values().filter(concerns).map(text).collect())
}

/// Exports the permanent settings, because a document that is applied later would make temporary ones permanent. `applied` is
/// the applied state, in which overdue changes can still be reverted exactly.
fn document(
    call: &Call,
    applied: &ClusterState,
    org: &Slug,
    name: Option<&Slug>,
) -> Result<ApiResponse<ManifestDocument>, ApiFailure> {
    let state = permanent(applied);
    let mut exported = manifest::export(&state, org, name);
    let mut omissions = omitted_changes(call, applied, org);
    if !omissions.is_empty() && exported == manifest::export(applied, org, name) {
        omissions.clear();
    }
    if let Some(document) = exported.as_mut().filter(|_| !can_administer(call, org)) {
        let has_changed = manifest::hide_header_values(document);
        omissions.extend(
            has_changed
                .then(|| "not exported: the values of most headers, because you can only read".to_owned()),
        );
    }
    let Some(Value::Object(document)) = exported else {
        let hint = omissions.into_iter().next();
        return Err(ApiFailure { hint, ..not_found(org, name.unwrap_or(org)) });
    };
    omissions.extend(manifest::omissions(&state, org, name, &call.principal));
    Ok(ApiResponse::new(applied.revision(), format!("objects of org {org}"), ManifestDocument(document))
        .with_more_warnings(omissions))
}

async fn export_org(call: CallTo<GetExport>) -> Reply<GetExport> {
    document(&call, &call.app.cluster.state(), &call.path().0, None)
}

async fn export_object(call: CallTo<GetObjectExport>) -> Reply<GetObjectExport> {
    let GetObjectExport(org) = call.path();
    let ObjectExportQuery { kind, name } = call.query()?;
    let kinds = [Kind::Domain, Kind::RecordSet, Kind::Site, Kind::Resource];
    let known = kinds.into_iter().find(|known| known.as_str() == kind).ok_or_else(|| {
        ApiFailure::invalid(format!("invalid kind {kind:?}: use domain, record set, site or resource"))
            .field("kind")
    })?;
    let applied = call.app.cluster.state();
    let exported = manifest::export_object(&permanent(&applied), &org, known, &name);
    let mut omissions = omitted_changes(&call, &applied, &org);
    if !omissions.is_empty() && exported == manifest::export_object(&applied, &org, known, &name) {
        omissions.clear();
    }
    let Some((Value::Object(document), managed)) = exported else {
        return Err(ApiFailure::internal(format!("failed to export the {kind}")));
    };
    let export = ObjectExport { document: ManifestDocument(document), managed };
    Ok(ApiResponse::new(applied.revision(), format!("manifest for a {kind} of org {org}"), export)
        .with_more_warnings(omissions))
}

async fn export(call: CallTo<GetManifest>) -> Reply<GetManifest> {
    let GetManifest(org, name) = call.path();
    let applied = call.app.cluster.state();
    let response = document(&call, &applied, &org, Some(&name))?;
    // The tag is a digest of all settings, with which a viewer could guess confidential ones.
    Ok(if can_administer(&call, &org) {
        response.with_tag(manifest::tag(&applied, &org, &name))
    } else {
        response
    })
}

async fn apply(call: CallTo<PutManifest>) -> Reply<PutManifest> {
    let PutManifest(org, name) = call.path();
    if !call.principal.can_read_cluster() {
        call.view().org(&org)?;
    }
    let query = call.query()?;
    let options = options(&call, &query)?;
    let is_dry_run = query.dry_run == Some(true);
    let is_reader = !can_administer(&call, &org);
    let compares_secrets = !is_reader && query.without_secrets != Some(true);
    if !compares_secrets && !is_dry_run {
        return Err(ApiFailure::invalid("only a dry run can omit the secrets").field("withoutSecrets"));
    }
    let request = Request { call: &call, author: &call, org, name, is_dry_run, done: "applied" };
    let mut document: Value = call.body()?.0.into();
    let complete = compares_secrets.then(|| request.read(&document)).transpose()?;
    let state = request.base().await?;
    if request.is_repeated() {
        return request.commit(&state, Batch::default(), None, Vec::new()).await;
    }
    let Some(complete) = complete else {
        let tag = TagBuilder::masking(&state, &mut document, false)?;
        let masked = request.read(&document)?;
        drop(document);
        let stand_in = is_reader.then(|| stand_in::call(&call, &state, &request.org)).transpose()?;
        let state = stand_in.as_ref().map_or(state, |author| author.state.clone());
        let request = Request { author: stand_in.as_ref().unwrap_or(&call), ..request };
        return Box::pin(request.review_without_secrets(&state, masked, options, tag)).await;
    };
    let mut review = None;
    if is_dry_run || request.condition().is_some() {
        review = Some((TagBuilder::masking(&state, &mut document, true)?, request.read(&document)?));
    }
    drop(document);
    let mut planner = Planner::new(&call, complete, Secrets::Given, options);
    let planned = planner.plan(&state).await?;
    let mut tag = planned.plan.tag;
    if let Some((builder, mut masked)) = review {
        masked.keep_stored_secrets(&state);
        let batch = Planner::new(&call, masked, Secrets::Masked, options).plan(&state).await?.plan.batch;
        let reviewed = builder.finish(&manifest::tag(&state, &request.org, &request.name), &batch)?;
        if !request.has_tag(&tag) {
            request.check_review(&reviewed)?;
        }
        if is_dry_run {
            tag = reviewed.digest();
        }
    }
    Box::pin(request.finish(&state, planned, tag, Some(&|other, objects| planner.batch_for(other, objects))))
        .await
}

fn options(call: &Call, query: &ApplyQuery) -> Result<Options, ApiFailure> {
    let [adopt, take_over, delete_many, show_unmanaged, prune] =
        [query.adopt, query.take_over, query.delete_many, query.show_unmanaged, query.prune]
            .map(Option::unwrap_or_default);
    // Revoked tokens and links can't return.
    if prune && call.request.revert_after.is_some() {
        return Err(no_deadline("the removal of unmanaged objects"));
    }
    let unmanaged = if prune {
        Unmanaged::Prune
    } else if show_unmanaged {
        Unmanaged::Show
    } else {
        Unmanaged::Ignore
    };
    Ok(Options { plan: PlanOptions { adopt, take_over, delete_many }, unmanaged })
}

async fn delete(call: CallTo<DeleteManifest>) -> Reply<DeleteManifest> {
    let DeleteManifest(org, name) = call.path();
    let DeleteManifestQuery { dry_run, release } = call.query()?;
    let [is_dry_run, release] = [dry_run, release].map(Option::unwrap_or_default);
    // The permission of a repeated DELETE is not checked, but a dry run returns more than the first response.
    call.view().org(&org)?;
    let done = if release { "released" } else { "deleted" };
    let request = Request { call: &call, author: &call, org, name, is_dry_run, done };
    let state = request.base().await?;
    let Request { org, name, .. } = &request;
    if request.is_repeated() {
        return request.commit(&state, Batch::default(), None, Vec::new()).await;
    }
    let plan = if release {
        manifest::release(&state, org, name, &call.principal)?
    } else {
        let plan = PlanOptions { delete_many: true, ..PlanOptions::default() };
        let options = Options { plan, unmanaged: Unmanaged::Ignore };
        let empty = Manifest::empty(org.clone(), name.clone());
        Planner::new(&call, empty, Secrets::Given, options).plan(&state).await?.plan
    };
    if plan.changes.is_empty() {
        return Err(not_found(org, name));
    }
    let tag = plan.tag;
    if request.condition().is_some() && !request.has_tag(&tag) {
        return Err(request.changed(Mismatch::Objects));
    }
    Box::pin(request.finish(&state, Planned { plan, unmanaged: None }, tag, None)).await
}

/// A request that changes a manifest.
struct Request<'a> {
    call: &'a Call,
    /// The caller for whom the changes are planned and judged: that of the request, or its [`stand_in`].
    author: &'a Call,
    org: Slug,
    name: Slug,
    is_dry_run: bool,
    /// The verb in the message of the response.
    done: &'static str,
}

impl Request<'_> {
    fn read(&self, document: &Value) -> Result<Manifest, ApiFailure> {
        let manifest = Manifest::read(document)?;
        for (field, written, expected) in
            [("org", &manifest.org, &self.org), ("manifest", &manifest.name, &self.name)]
        {
            if written != expected {
                let message = format!("the document has the {field} {written}, but the path has {expected}");
                return Err(ApiFailure::invalid(message).field(field));
            }
        }
        Ok(manifest)
    }

    /// Returns the state for the plan. Only a dry run can use an old one: otherwise, "no changes" might be wrong.
    async fn base(&self) -> Result<Arc<ClusterState>, ApiFailure> {
        let freshness = if self.is_dry_run { Freshness::Any } else { Freshness::Latest };
        catch_up(&self.call.app.cluster, freshness).await?;
        Ok(self.call.app.cluster.state())
    }

    fn is_repeated(&self) -> bool {
        !self.is_dry_run && self.call.is_repeated()
    }

    /// Returns the tags in `If-Match`. `*` matches all.
    fn condition(&self) -> Option<&str> {
        let header = self.call.request.if_match.as_ref()?;
        Some(header.to_str().unwrap_or_default().trim()).filter(|tags| *tags != "*")
    }

    /// Returns whether `If-Match` has the tag of the objects, which permits any document.
    fn has_tag(&self, objects: &Digest) -> bool {
        let current = tags::text(objects);
        self.condition().is_some_and(|tags| tags.split(',').any(|one| one.trim() == current))
    }

    /// Refuses a request whose `If-Match` is not from a dry run of the same changes.
    fn check_review(&self, current: &ReviewTag) -> Result<(), ApiFailure> {
        let mismatch = self.condition().and_then(|tags| current.mismatch(tags));
        mismatch.map_or(Ok(()), |mismatch| Err(self.changed(mismatch)))
    }

    fn changed(&self, mismatch: Mismatch) -> ApiFailure {
        let name = &self.name;
        let (reason, message) = match mismatch {
            Mismatch::Objects => (
                "objects_changed",
                format!("objects of the manifest {name} have changed since they were read"),
            ),
            Mismatch::Files => {
                ("files_changed", format!("the files of the manifest {name} have changed since the dry run"))
            }
            Mismatch::Secrets => {
                ("secrets_changed", format!("secrets of the manifest {name} have changed since the dry run"))
            }
            Mismatch::Plan => (
                "plan_changed",
                format!(
                    "the manifest {name} would make other changes than in the dry run: the options, or other objects of the cluster, have changed"
                ),
            ),
            Mismatch::Unknown => (
                "tag_unknown",
                format!(
                    "objects of the manifest {name} have changed since they were read, or the ETag is for other files"
                ),
            ),
        };
        let failure = ApiFailure::new(Code::PreconditionFailed, message)
            .hint("Review the changes again, and use the new ETag.");
        ApiFailure { reason: Some(reason), ..failure }
    }

    /// Responds to a dry run that does not compare secrets. It never accepts the tag of the objects, because a caller could
    /// compute that for a guessed secret.
    async fn review_without_secrets(
        &self,
        state: &Arc<ClusterState>,
        mut masked: Manifest,
        options: Options,
        tag: TagBuilder,
    ) -> Result<ApiResponse<AppliedManifest>, ApiFailure> {
        let uncompared = masked.keep_stored_secrets(state);
        let mut planner = Planner::new(self.author, masked, Secrets::Masked, options);
        let planned = planner.plan(state).await?;
        let tag = tag.finish(&manifest::tag(state, &self.org, &self.name), &planned.plan.batch)?;
        self.check_review(&tag)?;
        let edit: Edit<'_> = &|other, objects| planner.batch_for(other, objects);
        let about_roles = stand_in::warning_about_roles(self.call, &planned.plan.batch);
        let response =
            self.finish(state, planned, tag.digest(), Some(edit)).await?.with_more_warnings(about_roles);
        let warning = listed(&uncompared)
            .map(|paths| format!("secrets were not compared, so these might differ: {paths}"));
        Ok(response
            .map(|data| (AppliedManifest { uncompared, ..data }, Vec::new()))
            .with_more_warnings(warning))
    }

    /// Makes or describes the changes of a plan. A response that changes nothing has `tag`. `edit` shows which restrictions of the
    /// manifest must outlast temporary changes.
    async fn finish(
        &self,
        state: &Arc<ClusterState>,
        Planned { plan, unmanaged }: Planned,
        tag: Digest,
        edit: Option<Edit<'_>>,
    ) -> Result<ApiResponse<AppliedManifest>, ApiFailure> {
        let unmanaged: Option<Vec<UnmanagedEntry>> =
            unmanaged.map(|all| all.iter().map(unmanaged_entry).collect());
        let response = self.finish_plan(state, plan, tag, edit).await?;
        Ok(response.map(|data| (AppliedManifest { unmanaged, ..data }, Vec::new())))
    }

    async fn finish_plan(
        &self,
        state: &Arc<ClusterState>,
        plan: ManifestPlan,
        tag: Digest,
        edit: Option<Edit<'_>>,
    ) -> Result<ApiResponse<AppliedManifest>, ApiFailure> {
        if self.is_dry_run && self.call.request.is_preview {
            return Err(no_preview("a dry run"));
        }
        let ManifestPlan { batch, changes, warnings, harms, .. } = plan;
        if changes.is_empty() {
            let response = self.finish_without_changes(state, batch, edit, tag).await?;
            return Ok(response.with_more_warnings(shortened(warnings)));
        }
        harms.into_iter().for_each(|harm| self.call.add_harm(harm));
        let actors = Actors::of(state);
        let changes = changes.into_iter().map(|change| self.render(&actors, change)).collect();
        // A file names its new objects and targets. But it can be older than a restriction, and remove it unnoticed.
        let is_named = |opening: &Opening| {
            opening.kind.is_direct()
                && !matches!(opening.kind, OpeningKind::Settings(..) | OpeningKind::Tokens(_))
        };
        if !self.is_dry_run {
            let response = self.commit(state, batch, edit, changes).await?;
            return Ok(response
                .with_more_warnings([self.call.take_warnings(is_named), shortened(warnings)].concat()));
        }
        let after = self.author.dry_run(Change::Settings { state: state.clone(), batch, edit }).await?.state;
        let mut warnings = [self.call.take_warnings(is_named), shortened(warnings)].concat();
        let mut affected = state.resources_of(&self.org).filter(|resource| {
            let [old, new] = preview::change([&**state, &after], resource).settings;
            old != new && after.resources().contains_key(&resource.id)
        });
        let compared: Vec<_> = affected.by_ref().take(RESOURCES_MAX).collect();
        warnings.extend(affected.next().map(|_| {
            format!("only the first {RESOURCES_MAX} changes of access are compared with the request log")
        }));
        drop(affected);
        let previews = preview::previews(self.call, [&**state, &after], &compared).await;
        let message = format!("manifest {}: nothing was changed, because this is a dry run", self.name);
        let planned = AppliedManifest { previews, ..applied(true, tag, changes) };
        let response = ApiResponse::new(state.revision(), message, planned).with_tag(tag);
        Ok(response.with_more_warnings(warnings))
    }

    /// Responds to a manifest that equals the settings. If those are temporary, it can still change what happens at their deadline.
    async fn finish_without_changes(
        &self,
        state: &Arc<ClusterState>,
        batch: Batch,
        edit: Option<Edit<'_>>,
        tag: Digest,
    ) -> Result<ApiResponse<AppliedManifest>, ApiFailure> {
        let repeats_restriction = self.call.request.revert_after.is_none()
            && edit.is_some_and(|edit| !lasting_restrictions(state, &batch, edit).is_empty());
        let mut revision = state.revision();
        if repeats_restriction && !self.is_dry_run {
            let change = Change::Settings { state: state.clone(), batch, edit };
            revision = self.call.write_as(self.call.request_id(), change).await?.revision;
        } else {
            self.call.accept_without_change(state, &batch);
        }
        let mut message = format!("manifest {}: no changes", self.name);
        if repeats_restriction {
            message +=
                if self.is_dry_run { ", but its restrictions would" } else { ", but its restrictions now" };
            message += " stay after the deadline of a temporary change";
        }
        Ok(ApiResponse::new(revision, message, applied(false, tag, Vec::new())).with_tag(tag))
    }

    /// Proposes the batch. A repeated request gets the outcome of its first attempt instead.
    async fn commit(
        &self,
        state: &Arc<ClusterState>,
        batch: Batch,
        edit: Option<Edit<'_>>,
        changes: Vec<ManifestChange>,
    ) -> Result<ApiResponse<AppliedManifest>, ApiFailure> {
        let change = Change::Settings { state: state.clone(), batch, edit };
        let changed = self.call.write_as(self.call.request_id(), change).await.map_err(|failure| {
            if failure.reason == Some(CHANGED) && self.condition().is_some() {
                self.changed(Mismatch::Objects)
            } else {
                failure
            }
        })?;
        let tag = manifest::tag(&changed.state, &self.org, &self.name);
        let message = format!("manifest {} {}", self.name, self.done);
        Ok(ApiResponse::new(changed.revision, message, applied(true, tag, changes)).with_tag(tag))
    }

    fn render(&self, actors: &Actors<'_>, change: PlannedChange) -> ManifestChange {
        let PlannedChange { kind, name, existed, exists, edits } = change;
        let action = match (existed, exists) {
            (false, _) => ManifestAction::Create,
            (true, true) => ManifestAction::Update,
            (true, false) => ManifestAction::Delete,
        };
        let visible = |decision: Option<Arc<Decision>>| decision?.seen_by(&self.call.principal);
        let fields = edits.into_iter().map(|(edit, decision)| {
            let (set_by, set_at) =
                visible(decision).map(|last| (actors.text(&last.cause), last.at.into())).unzip();
            let is_entry = edit.list().is_some();
            let field = edit.list().unwrap_or(&edit.field).to_owned();
            ManifestField { field, is_entry, before: edit.before, after: edit.after, set_by, set_at }
        });
        ManifestChange { action, kind: kind.as_str().to_owned(), name, fields: fields.collect() }
    }
}

fn applied(changed: bool, tag: Digest, changes: Vec<ManifestChange>) -> AppliedManifest {
    AppliedManifest {
        changed,
        etag: tags::text(&tag),
        changes,
        previews: Vec::new(),
        unmanaged: None,
        uncompared: Vec::new(),
    }
}

fn unmanaged_entry(drift: &Drift) -> UnmanagedEntry {
    UnmanagedEntry {
        code: drift.code().to_owned(),
        name: drift.name().to_owned(),
        description: drift.to_string(),
        kept_because: drift.kept.as_ref().map(ToString::to_string),
    }
}
