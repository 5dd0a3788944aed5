//! Limits for the size of request bodies, and for the time to receive them.

use std::time::Duration;

use http::{HeaderValue, Method, header, request::Parts};
use pangolin_core::{ClusterState, access::principal, model::dns::ZONE_FILE_MAX};
use pangolin_wire::REQUEST_BODY_MAX;

use crate::caller::{Caller, Credentials};

/// Limits for the body of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BodyLimits {
    pub(crate) bytes: usize,
    pub(crate) time: Duration,
}

/// For all other requests.
const DEFAULT_LIMITS: BodyLimits = BodyLimits { bytes: REQUEST_BODY_MAX, time: Duration::from_secs(10) };
/// For zone files. JSON needs more bytes than the file, for example for quotation marks and line ends.
const ZONE_FILE_LIMITS: BodyLimits = BodyLimits { bytes: 2 * ZONE_FILE_MAX, time: Duration::from_secs(60) };

/// The limits for a request. Only authenticated callers can send large bodies.
pub(crate) fn limits(state: &ClusterState, head: &Parts, caller: &Caller) -> BodyLimits {
    let path = head.uri.path().trim_end_matches('/');
    if head.method != Method::POST || !path.contains("/dns/zone/") || !path.ends_with("/import") {
        return DEFAULT_LIMITS;
    }
    let known = match &caller.credentials {
        Credentials::LocalOperator(_) => true,
        Credentials::Bearer => {
            let value = head.headers.get(header::AUTHORIZATION).map(HeaderValue::to_str);
            let key = value.and_then(Result::ok).and_then(|text| text.split_once(' '));
            key.is_some_and(|(_, key)| principal::principal_of_key(state, key.trim()).is_some())
        }
    };
    if known { ZONE_FILE_LIMITS } else { DEFAULT_LIMITS }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_callers_can_send_a_large_zone_file() {
        let operator = || Credentials::LocalOperator("root".to_owned());
        for (method, path, credentials, limits) in [
            (Method::POST, "/api/v1/dns/zone/z.test/import", operator(), ZONE_FILE_LIMITS),
            (Method::POST, "/api/v1/dns/zone/z.test/import/", operator(), ZONE_FILE_LIMITS),
            (Method::POST, "/api/v1/dns/zone/z.test/import", Credentials::Bearer, DEFAULT_LIMITS),
            (Method::PUT, "/api/v1/dns/zone/z.test/import", operator(), DEFAULT_LIMITS),
            (Method::POST, "/api/v1/certificate/import", operator(), DEFAULT_LIMITS),
        ] {
            let request = http::Request::builder().method(method).uri(path);
            let request =
                request.header(header::AUTHORIZATION, "Bearer unknown.key").body(()).expect("a request");
            let caller = Caller { credentials, remote: None };
            assert_eq!(
                super::limits(&ClusterState::default(), &request.into_parts().0, &caller),
                limits,
                "{path}"
            );
        }
    }
}
