//! Sends one request over HTTPS.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, header};
use pangolin_http::{HttpsClient, HttpsError};
use time::OffsetDateTime;

use crate::error::AcmeError;

/// A response.
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the time to wait before the next request (RFC 9110 §10.2.3).
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        retry_after(self.header(header::RETRY_AFTER.as_str())?, SystemTime::now())
    }
}

/// Parses a number of seconds or a date.
fn retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    if let Ok(seconds) = text.trim().parse::<u32>() {
        return Some(Duration::from_secs(seconds.into()));
    }
    let date = time::macros::format_description!(
        "[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second] GMT"
    );
    let at = time::PrimitiveDateTime::parse(text.trim(), &date).ok()?.assume_utc();
    Some(Duration::try_from(at - OffsetDateTime::from(now)).unwrap_or_default())
}

impl From<HttpsError> for AcmeError {
    fn from(error: HttpsError) -> Self {
        match error {
            HttpsError::Setup(reason) => Self::Setup(reason),
            HttpsError::Unreachable { host, reason } => Self::Unreachable { host, reason },
        }
    }
}

/// Sends a request and returns the response with any HTTP status.
pub(crate) async fn exchange(
    client: &HttpsClient,
    method: Method,
    url: &str,
    body: Option<String>,
) -> Result<Response, AcmeError> {
    let mut request = Request::builder().method(method).uri(url);
    if body.is_some() {
        request = request.header(header::CONTENT_TYPE, "application/jose+json");
    }
    let request = request.body(Bytes::from(body.unwrap_or_default()));
    let request = request.map_err(|error| AcmeError::Setup(format!("invalid URL {url:?}: {error}")))?;
    let (head, body) = client.send(request).await?.into_parts();
    Ok(Response { status: head.status.as_u16(), headers: head.headers, body })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_number_of_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_777);
        let cases = [
            ("120", Some(120)),
            (" 0 ", Some(0)),
            ("Sun, 06 Nov 1994 08:50:37 GMT", Some(60)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", Some(0)),
            ("soon", None),
            ("-3", None),
            ("99999999999999", None),
        ];
        for (text, seconds) in cases {
            assert_eq!(retry_after(text, now), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
