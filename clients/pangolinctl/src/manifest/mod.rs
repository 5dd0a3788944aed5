//! `pangolinctl export`, `apply` and `manifest`.

mod files;
mod imported;
mod node;
mod tag;

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use pangolin_core::{Slug, edit::manifest::Manifest, values::typed::short_name};
use pangolin_wire::{
    AppliedManifest, ClientResponse, ManifestAction, ManifestChange, ManifestField, UnmanagedEntry,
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

const UNCOVERED_LITERAL: &str = "the files contain a secret as {value: …}, which the dry run has not compared, so its ETag can't be applied";
const LITERAL_ADVICE: &str =
    "Use {env: NAME} or {file: PATH}, or a plain text for a header, and review the changes again.";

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
  pangolinctl apply --file lab.yaml --prune               also remove what the file does not describe

A manifest describes sites and applications in YAML. `pangolinctl export` prints one to start with.")]
pub(crate) struct Apply {
    /// YAML or JSON file, folder with such files, or - for standard input. Can be repeated
    #[arg(long = "file", short = 'f', value_name = "PATH", required = true, num_args = 1..)]
    files: Vec<PathBuf>,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// In a dry run, neither read nor compare secrets, so that their variables and files can be missing
    #[arg(long, requires = "dry_run")]
    without_secrets: bool,
    /// Exit with 4 if there are changes, or if anything is listed as unmanaged
    #[arg(long)]
    exit_code: bool,
    /// Also list what the files don't describe: other applications, tokens, links, people in roles, and disabled objects
    #[arg(long)]
    show_unmanaged: bool,
    /// Remove what --show-unmanaged lists, after a confirmation. Enables nothing, and spares what sites and other manifests own
    #[arg(long)]
    prune: bool,
    /// Add existing objects that belong to no manifest
    #[arg(long)]
    adopt: bool,
    /// Move objects from other manifests to this one
    #[arg(long)]
    take_over: bool,
    /// Allow deleting more than half of the objects of the manifest
    #[arg(long)]
    delete_many: bool,
    /// Make only the changes of the dry run that printed this ETag. Fails if the files or the objects have changed since
    #[arg(long, value_name = "ETAG", value_parser = tag::parse)]
    pub(crate) if_match: Option<String>,
}

impl Apply {
    /// Returns the value for the header `If-Match`.
    pub(crate) fn condition(&self) -> Option<String> {
        self.if_match.as_deref().map(tag::for_node)
    }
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
    let Manifest { org, name, sources, .. } = files.check()?;
    let suffix = tag::suffix(&sources);
    if args.if_match.as_deref().is_some_and(|reviewed| tag::has_other_suffix(reviewed, &suffix)) {
        let message = format!(
            "the files of the manifest {name} have changed since the dry run: they read other variables or files"
        );
        let failure = Failure::new(message).code("precondition_failed");
        return Err(failure.hint("Review the changes again, and use the new ETag."));
    }
    let has_literal = tag::has_literal(&files.document);
    if has_literal && args.if_match.as_deref().is_some_and(tag::omits_secrets) {
        return Err(Failure::new(UNCOVERED_LITERAL.to_owned())
            .code("precondition_failed")
            .hint(LITERAL_ADVICE));
    }
    if !args.without_secrets {
        files.insert_secrets(sources, |name| std::env::var(name).ok()).map_err(|failure| {
            if args.dry_run { failure.hint("To review the rest, add --without-secrets.") } else { failure }
        })?;
    }
    if let Some(chosen) = session.org.as_ref().filter(|chosen| **chosen != org) {
        return Err(Failure::usage(format!(
            "the manifest is for org {org}, but --org or PANGOLIN_ORG is {chosen}"
        )));
    }
    let flag = |is_set: bool| is_set.then_some(true);
    let query = ApplyQuery {
        dry_run: flag(args.dry_run),
        adopt: flag(args.adopt),
        take_over: flag(args.take_over),
        delete_many: flag(args.delete_many),
        show_unmanaged: flag(args.show_unmanaged),
        prune: flag(args.prune),
        without_secrets: flag(args.without_secrets),
    };
    let answer =
        session.put_within(&PutManifest(org, name).uri(&query), &files.document, APPLY_TIMEOUT).await;
    let mut answer = answer.map_err(|failure| files.locate_failure(failure))?;
    let AppliedManifest { changed, etag, unmanaged, .. } = session.parse_exact(&answer)?;
    if args.dry_run {
        answer.data["etag"] = format!("\"{}{suffix}\"", etag.trim_matches('"')).into();
    }
    show(session, &answer, args.dry_run)?;
    if args.dry_run && has_literal && tag::omits_secrets(etag.trim_matches('"')) {
        print::warning(&format!("{UNCOVERED_LITERAL}. {LITERAL_ADVICE}"), session.is_json());
    }
    if !changed && session.revert_after().is_some() {
        let text = "nothing has changed, so no deadline was set: for earlier ones, see `pangolinctl pending`";
        print::warning(text, session.is_json());
    }
    let differs = changed || unmanaged.is_some_and(|all| !all.is_empty());
    if args.exit_code && differs { Err(Failure::changes()) } else { Ok(()) }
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
    session.show(answer, |AppliedManifest { changed, etag, changes, previews, unmanaged, .. }| {
        let mut lines: Vec<String> = changes.iter().flat_map(describe).collect();
        let unmanaged = unmanaged.unwrap_or_default();
        lines.extend(unmanaged.iter().map(describe_unmanaged));
        lines.extend(previews.iter().map(crate::history::preview_text));
        let count = |action| changes.iter().filter(|change| change.action == action).count();
        let [create, update, delete] =
            [ManifestAction::Create, ManifestAction::Update, ManifestAction::Delete].map(count);
        let counts = format!(" (create {create}, update {update}, delete {delete})");
        let counts = if changes.is_empty() { "" } else { &counts };
        let rest =
            if unmanaged.is_empty() { String::new() } else { format!("; {} unmanaged", unmanaged.len()) };
        lines.push(format!("{}{counts}{rest}", answer.message));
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

fn describe_unmanaged(UnmanagedEntry { description, kept_because, .. }: &UnmanagedEntry) -> String {
    let kept = kept_because.as_ref().map(|reason| format!(" (--prune keeps it: {reason})"));
    format!("? {description}{}", kept.unwrap_or_default())
}

fn describe(change: &ManifestChange) -> impl Iterator<Item = String> {
    let sign = match change.action {
        ManifestAction::Create => '+',
        ManifestAction::Update => '~',
        ManifestAction::Delete => '-',
    };
    let field = |ManifestField { field, before, after, is_entry, set_by, set_at }: &ManifestField| {
        let shown = |value: &str| if value.is_empty() { "(none)".to_owned() } else { value.to_owned() };
        let values = match change.action {
            _ if before.is_empty() && after.is_empty() => "changed".to_owned(),
            ManifestAction::Create => after.clone(),
            _ if *is_entry && before.is_empty() => format!("+ {after}"),
            _ if *is_entry && after.is_empty() => format!("- {before}"),
            _ if *is_entry => format!("~ {after} (hidden value changed)"),
            _ => format!("{} -> {}", shown(before), shown(after)),
        };
        let history =
            set_by.as_ref().zip(*set_at).map(|(by, at)| format!(" (set by {by}, {})", print::moment(at)));
        format!("    {field}: {values}{}", history.unwrap_or_default())
    };
    std::iter::once(format!("{sign} {} {}", change.kind, change.name)).chain(change.fields.iter().map(field))
}
