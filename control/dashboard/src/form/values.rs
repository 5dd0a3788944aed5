//! Reads what a browser has sent, including files.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, header};
use pangolin_edge::RequestBody;
use pangolin_wire::{
    Code, Failure, REQUEST_BODY_MAX,
    limits::{BodyError, receive},
};

use crate::{api::failure, context::PageContext};

/// Largest form, in MiB. It has room for the largest manifest.
const SIZE_MAX_MIB: usize = 9;
/// Most values in a form, and most lines in a list.
pub(super) const VALUES_MAX: usize = 5000;
/// How long a client can take to send a form.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The values of a form. A name can have several.
#[derive(Clone, Default)]
pub(crate) struct Values(BTreeMap<String, Vec<Bytes>>);

impl Values {
    /// Receives the body of a form. A large one uses a slot until it is dropped.
    pub(crate) async fn receive(ctx: &PageContext, body: RequestBody) -> Result<Bytes, Failure> {
        let limit = if ctx.can_change_anything() { SIZE_MAX_MIB << 20 } else { REQUEST_BODY_MAX };
        let body = tokio::time::timeout(TIMEOUT, receive(body, limit, &ctx.dashboard.large_forms)).await;
        let body = body.map_err(|_| failure(Code::RequestTimeout, "the form did not arrive in time"))?;
        body.map_err(|error| match error {
            BodyError::Busy(busy) => crate::api::busy_failure(busy),
            BodyError::TooLarge if limit == REQUEST_BODY_MAX => failure(
                Code::TooLarge,
                format!("only administrators can send a form with more than {} KiB", limit >> 10),
            ),
            _ => failure(
                Code::TooLarge,
                format!("the form is incomplete, or has more than {SIZE_MAX_MIB} MiB"),
            ),
        })
    }

    pub(crate) async fn parse(headers: &HeaderMap, body: &Bytes) -> Result<Self, Failure> {
        let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
        match kind.and_then(|kind| multer::parse_boundary(kind).ok()) {
            Some(boundary) => Self::decode_parts(body.clone(), boundary).await,
            None => Self::decode(body),
        }
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, Failure> {
        let pairs = form_urlencoded::parse(body).into_owned().take(VALUES_MAX + 1);
        Self::of(pairs.map(|(name, value)| (name, value.into())).collect())
    }

    async fn decode_parts(body: Bytes, boundary: String) -> Result<Self, Failure> {
        let invalid = |error| failure(Code::Invalid, format!("the form is invalid: {error}"));
        let mut parts =
            multer::Multipart::new(futures_util::stream::iter([Ok::<_, Infallible>(body)]), boundary);
        let mut pairs = Vec::new();
        while pairs.len() <= VALUES_MAX
            && let Some(part) = parts.next_field().await.map_err(invalid)?
        {
            pairs.push((part.name().unwrap_or_default().to_owned(), part.bytes().await.map_err(invalid)?));
        }
        Self::of(pairs)
    }

    pub(super) fn of(pairs: Vec<(String, Bytes)>) -> Result<Self, Failure> {
        if pairs.len() > VALUES_MAX {
            return Err(failure(Code::TooLarge, format!("the form has more than {VALUES_MAX} values")));
        }
        let mut values = Self::default();
        for (name, value) in pairs {
            values.0.entry(name).or_default().push(value);
        }
        Ok(values)
    }

    pub(super) fn set(&mut self, name: &str, texts: Vec<String>) {
        self.0.insert(name.to_owned(), texts.into_iter().map(Bytes::from).collect());
    }

    /// Returns the first value of a field. Missing fields are empty.
    pub(super) fn bytes(&self, name: &str) -> &[u8] {
        self.0.get(name).and_then(|values| values.first()).map_or(&[], |value| value)
    }

    pub(super) fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(self.bytes(name)).replace("\r\n", "\n")
    }

    pub(super) fn all(&self, name: &str) -> Vec<String> {
        self.0
            .get(name)
            .into_iter()
            .flatten()
            .map(|value| String::from_utf8_lossy(value).into_owned())
            .collect()
    }
}
