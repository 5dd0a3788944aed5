//! `pangolinctl ban block-list add`, whose source is a URL or a file.

use clap::Subcommand;
use pangolin_wire::endpoints::PutBlockList;

use crate::{failure::Failure, operations::Declared, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    Add(Declared<PutBlockList>),
}

pub(crate) async fn run(
    session: &Session,
    Verb::Add(Declared { mut call, .. }): Verb,
) -> Result<(), Failure> {
    match call.typed("content").map(str::to_owned) {
        Some(url) if url.contains("://") && url.contains(['@', '?']) => {
            return Err(Failure::usage(
                "a URL with a user or a query might contain a secret, which other users of this host can see",
            )
            .hint("Save the URL in a file and use --url-file FILE, or --url-file - for standard input."));
        }
        Some(url) if url.contains("://") => {
            call.remove("content");
            call.set("url", url);
        }
        None if call.typed("url").is_none() => {
            return Err(Failure::usage("missing source: add an https:// URL, a file, or --url-file FILE"));
        }
        _ => {}
    }
    call.run(session).await
}
