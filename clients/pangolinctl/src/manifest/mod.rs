//! `pangolinctl export`, `apply` and `manifest`.

mod files;
mod imported;
mod node;

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use pangolin_core::{Slug, values::typed::short_name};
use pangolin_wire::{
    AppliedManifest, ClientResponse, ManifestAction, ManifestChange, ManifestField,
    endpoints::{
        ApplyQuery, DeleteManifest, DeleteManifestQuery, Endpoint as _, GetExport, GetManifest, PutManifest,
    },
    yaml,
};

use self::files::Files;
pub(crate) use self::imported::ImportedManifest;
use crate::{confirm::Confirmation, failure::Failure, names, print, session::Session};

/// Time for one attempt to apply a manifest. The node hashes each of its PINs and passwords.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Only the objects of this manifest [default: all objects of the organisation]
    #[arg(long, value_name = "NAME", value_parser = short_name)]
    manifest: Option<Slug>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl apply --file lab.yaml --dry-run             show what would change
  pangolinctl apply --file lab.yaml                       change it
  pangolinctl apply --file lab.yaml --revert-after 10m    revert it, unless you keep it in time

A manifest describes sites and applications in YAML. `pangolinctl export` prints one to start with.")]
pub(crate) struct Apply {
    /// YAML or JSON file, folder with such files, or - for standard input. Can be repeated
    #[arg(long = "file", short = 'f', value_name = "PATH", required = true, num_args = 1..)]
    files: Vec<PathBuf>,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Exit with 4 if there are changes
    #[arg(long)]
    exit_code: bool,
    /// Add existing objects that belong to no manifest
    #[arg(long)]
    adopt: bool,
    /// Move objects from other manifests to this one
    #[arg(long)]
    take_over: bool,
    /// Allow deleting more than half of the objects of the manifest
    #[arg(long)]
    delete_many: bool,
    /// Change nothing if the objects have changed since the dry run that printed this ETag
    #[arg(long, value_name = "ETAG", value_parser = etag)]
    pub(crate) if_match: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Keep the objects of a manifest, but stop managing them with it
    Release {
        /// Name of the manifest
        #[arg(value_parser = short_name)]
        name: Slug,
    },
    /// Delete a manifest with all of its objects
    Delete {
        /// Name of the manifest
        #[arg(value_parser = short_name)]
        name: Slug,
        /// Show the changes without making them
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Parses an `ETag` with or without its quotes, which shells remove.
fn etag(text: &str) -> Result<String, String> {
    let tag = text.trim().trim_matches('"');
    if tag.is_empty() || !tag.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err("use the ETag that `apply --dry-run` prints".to_owned());
    }
    Ok(format!("\"{tag}\""))
}

pub(crate) async fn export(session: &Session, args: Export) -> Result<(), Failure> {
    let org = names::the_org(session).await?;
    let path = match args.manifest {
        Some(name) => GetManifest(org, name).uri(&()),
        None => GetExport(org).uri(&()),
    };
    let document = session.get_page(&path).await?.data;
    if session.is_json() {
        print::json(&document)
    } else {
        print::line(yaml::write(&document).map_err(|error| Failure::new(error.to_string()))?.trim_end())
    }
}

pub(crate) async fn apply(session: &Session, args: Apply) -> Result<(), Failure> {
    let mut files = Files::read(&args.files)?;
    let (org, name) = files.complete(|name| std::env::var(name).ok())?;
    if let Some(chosen) = session.org.as_ref().filter(|chosen| **chosen != org) {
        return Err(Failure::usage(format!(
            "the manifest is for org {org}, but --org or PANGOLIN_ORG is {chosen}"
        )));
    }
    let [dry_run, adopt, take_over, delete_many] =
        [args.dry_run, args.adopt, args.take_over, args.delete_many].map(|is_set| is_set.then_some(true));
    let path = PutManifest(org, name).uri(&ApplyQuery { dry_run, adopt, take_over, delete_many });
    let answer = session.put_within(&path, &files.document, APPLY_TIMEOUT).await;
    let answer = answer.map_err(|failure| files.locate_failure(failure))?;
    show(session, &answer, args.dry_run)?;
    let AppliedManifest { changed, .. } = session.parse_exact(&answer)?;
    if !changed && session.revert_after().is_some() {
        let text = "nothing has changed, so no deadline was set: for earlier ones, see `pangolinctl pending`";
        print::warning(text, session.is_json());
    }
    if args.exit_code && changed { Err(Failure::changes()) } else { Ok(()) }
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let org = names::the_org(session).await?;
    let (name, query) = match verb {
        Verb::Release { name } => (name, DeleteManifestQuery { dry_run: None, release: Some(true) }),
        Verb::Delete { name, dry_run, confirmation } => {
            if !dry_run {
                confirmation.ask(&format!("delete all objects of the manifest {name}"))?;
            }
            (name, DeleteManifestQuery { dry_run: Some(dry_run), release: None })
        }
    };
    show(session, &session.query(DeleteManifest(org, name), &query).await?, false)
}

fn show(session: &Session, answer: &ClientResponse, with_tag: bool) -> Result<(), Failure> {
    session.show(answer, |AppliedManifest { changed, etag, changes, previews }| {
        let mut lines: Vec<String> = changes.iter().flat_map(describe).collect();
        lines.extend(previews.iter().map(crate::history::preview_text));
        let count = |action| changes.iter().filter(|change| change.action == action).count();
        let [create, update, delete] =
            [ManifestAction::Create, ManifestAction::Update, ManifestAction::Delete].map(count);
        let counts = format!(" (create {create}, update {update}, delete {delete})");
        lines.push(format!("{}{}", answer.message, if changes.is_empty() { "" } else { &counts }));
        if changed && changes.is_empty() {
            lines.push(
                "The first response was lost, with its changes and warnings: see `pangolinctl events`."
                    .to_owned(),
            );
        }
        lines.extend(with_tag.then(|| format!("ETag: {}", etag.trim_matches('"'))));
        lines.join("\n")
    })
}

fn describe(change: &ManifestChange) -> impl Iterator<Item = String> {
    let sign = match change.action {
        ManifestAction::Create => '+',
        ManifestAction::Update => '~',
        ManifestAction::Delete => '-',
    };
    let field = |ManifestField { field, before, after, set_by, set_at }: &ManifestField| {
        let shown = |value: &str| if value.is_empty() { "(none)".to_owned() } else { value.to_owned() };
        let values = match change.action {
            _ if before.is_empty() && after.is_empty() => "changed".to_owned(),
            ManifestAction::Create => after.clone(),
            _ => format!("{} -> {}", shown(before), shown(after)),
        };
        let history =
            set_by.as_ref().zip(*set_at).map(|(by, at)| format!(" (set by {by}, {})", print::moment(at)));
        format!("    {field}: {values}{}", history.unwrap_or_default())
    };
    std::iter::once(format!("{sign} {} {}", change.kind, change.name)).chain(change.fields.iter().map(field))
}
