//! The `ETag` of a dry run, which permits only the changes that the dry run has shown.
//!
//! It consists of four digests, so that a refusal can say what has changed. They cover secrets of the cluster and of the files,
//! and appear in the logs of pipelines. So they have a key that no caller knows, and that is the same on all nodes.

use pangolin_core::{
    ClusterState,
    edit::manifest::mask_secrets,
    model::{Batch, record::Digest},
    values::codec,
};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::failure::ApiFailure;

/// Bytes of each digest. Without the key, a caller needs a request for each attempt to find two equal ones.
const PART_BYTES: usize = 8;
/// The digest of the secrets if the dry run has not compared them. `pangolinctl` recognises it at the end of a tag.
const NOT_COMPARED: Part = [0; PART_BYTES];

type Part = [u8; PART_BYTES];

/// What a dry run has seen.
pub(super) struct ReviewTag {
    /// The document without the values of its secrets.
    files: Part,
    /// The current settings of the manifest's objects.
    objects: Part,
    /// The batch for that document. It has the tags of all objects that it changes or needs.
    plan: Part,
    /// The document with the values of its secrets.
    secrets: Part,
}

/// Why a tag does not permit a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    Files,
    Objects,
    Plan,
    Secrets,
    /// Both files and objects differ, or it is not the tag of a dry run.
    Unknown,
}

/// The parts of a tag that follow from the document.
pub(super) struct TagBuilder {
    key: Sha256,
    files: Part,
    secrets: Part,
}

impl TagBuilder {
    /// Starts a tag, and masks the secrets of the document.
    pub(super) fn masking(
        state: &ClusterState,
        document: &mut Value,
        compares_secrets: bool,
    ) -> Result<Self, ApiFailure> {
        let cluster =
            state.cluster().ok_or_else(|| ApiFailure::internal("the cluster is not initialised"))?;
        // This ciphertext is random, no response contains it, and a dry run needs no keyring for it.
        let key = Sha256::new_with_prefix(Sha256::digest(&cluster.issuer.key.content));
        document.sort_all_objects();
        let secrets = if compares_secrets {
            part(&key, "secrets", document.to_string().as_bytes())
        } else {
            NOT_COMPARED
        };
        mask_secrets(document);
        Ok(Self { files: part(&key, "files", document.to_string().as_bytes()), secrets, key })
    }

    /// Completes it with the tag of the manifest's objects, and the batch for the masked document.
    pub(super) fn finish(self, objects: &Digest, batch: &Batch) -> Result<ReviewTag, ApiFailure> {
        let Self { key, files, secrets } = self;
        let mut operations = Sha256::new();
        for operation in &batch.operations {
            operations
                .update(codec::encode(operation).map_err(|error| ApiFailure::internal(error.to_string()))?);
        }
        let plan = part(&key, "plan", &operations.finalize());
        Ok(ReviewTag { files, objects: part(&key, "objects", &objects.0), plan, secrets })
    }
}

/// The digest is shortened, so nobody can extend its input.
fn part(key: &Sha256, name: &str, bytes: &[u8]) -> Part {
    let digest = key.clone().chain_update(name).chain_update(bytes).finalize();
    std::array::from_fn(|position| digest[position])
}

impl ReviewTag {
    /// Returns it in the form of all tags.
    pub(super) fn digest(&self) -> Digest {
        let bytes = [self.files, self.objects, self.plan, self.secrets].concat();
        Digest(std::array::from_fn(|position| bytes[position]))
    }

    fn parse(text: &str) -> Option<Self> {
        let digits = text.trim().strip_prefix('"')?.strip_suffix('"')?;
        if digits.len() != 4 * 2 * PART_BYTES || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        let part = |position: usize| {
            let digits = &digits[position * 2 * PART_BYTES..][..2 * PART_BYTES];
            u64::from_str_radix(digits, 16).ok().map(u64::to_be_bytes)
        };
        Some(Self { files: part(0)?, objects: part(1)?, plan: part(2)?, secrets: part(3)? })
    }

    /// Compares it with the tags in `If-Match`. `None`: one of them permits the request.
    pub(super) fn mismatch(&self, header: &str) -> Option<Mismatch> {
        let compare =
            |text: &str| Self::parse(text).map_or(Some(Mismatch::Unknown), |sent| self.difference(&sent));
        header.split(',').map(compare).reduce(|first, other| other.and(first)).flatten()
    }

    fn difference(&self, sent: &Self) -> Option<Mismatch> {
        let compares_secrets = self.secrets != NOT_COMPARED && sent.secrets != NOT_COMPARED;
        match (self.files == sent.files, self.objects == sent.objects) {
            (false, false) => Some(Mismatch::Unknown),
            (false, true) => Some(Mismatch::Files),
            (true, false) => Some(Mismatch::Objects),
            (true, true) if self.plan != sent.plan => Some(Mismatch::Plan),
            (true, true) => (compares_secrets && self.secrets != sent.secrets).then_some(Mismatch::Secrets),
        }
    }
}

#[test]
fn a_tag_names_the_part_that_differs() {
    let tag = |bytes: [u8; 4]| {
        let [files, objects, plan, secrets] = bytes.map(|byte| [byte; PART_BYTES]);
        ReviewTag { files, objects, plan, secrets }
    };
    let text = |bytes| crate::tags::text(&tag(bytes).digest());
    let current = tag([1, 2, 3, 4]);
    for (header, expected) in [
        (text([1, 2, 3, 4]), None),
        (text([1, 2, 3, 0]), None),
        (format!("{}, {}", text([9, 2, 9, 9]), text([1, 2, 3, 4])), None),
        (text([9, 2, 9, 9]), Some(Mismatch::Files)),
        (text([1, 9, 9, 4]), Some(Mismatch::Objects)),
        (text([1, 2, 9, 4]), Some(Mismatch::Plan)),
        (text([1, 2, 3, 9]), Some(Mismatch::Secrets)),
        (text([9, 9, 3, 4]), Some(Mismatch::Unknown)),
        (String::new(), Some(Mismatch::Unknown)),
        ("\"".to_owned(), Some(Mismatch::Unknown)),
        (format!("\"{}\"", "ü".repeat(32)), Some(Mismatch::Unknown)),
    ] {
        assert_eq!(current.mismatch(&header), expected, "{header}");
    }
}
