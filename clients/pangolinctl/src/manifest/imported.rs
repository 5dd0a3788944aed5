//! A manifest of an import, with the hashes of its secrets.

use std::{collections::BTreeMap, path::Path};

use pangolin_core::{Slug, model::STORED};
use pangolin_wire::endpoints::{ApplyQuery, Endpoint as _, PutManifest};
use serde_json::json;

use super::{APPLY_TIMEOUT, files::Files};
use crate::{failure::Failure, session::Session};

pub(crate) struct ImportedManifest {
    files: Files,
    endpoint: PutManifest,
}

impl ImportedManifest {
    /// Reads a file. `hashes` replace `stored` at their JSON pointers, unless the operator has changed this part.
    pub(crate) fn read(file: &Path, org: &Slug, hashes: &BTreeMap<String, String>) -> Result<Self, Failure> {
        let mut files = Files::read(&[file.to_owned()])?;
        let (written, name) = files.complete(|name| std::env::var(name).ok())?;
        if written != *org {
            return Err(Failure::usage(format!("{}: the org must be {org}, not {written}", file.display())));
        }
        for (pointer, hash) in hashes {
            if let Some(value) = files.document.pointer_mut(pointer).filter(|value| **value == STORED) {
                *value = json!({ "hash": hash });
            }
        }
        Ok(Self { files, endpoint: PutManifest(written, name) })
    }

    /// Applies it, and returns the message of the response.
    pub(crate) async fn apply(&self, session: &Session, adopt: bool) -> Result<String, Failure> {
        let path = self.endpoint.uri(&ApplyQuery { adopt: adopt.then_some(true), ..ApplyQuery::default() });
        let answer = session.put_within(&path, &self.files.document, APPLY_TIMEOUT).await;
        Ok(answer.map_err(|failure| self.files.locate_failure(failure))?.message)
    }
}
