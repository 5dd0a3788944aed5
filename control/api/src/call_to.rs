//! A call to one endpoint. The compiler checks parameters, body and response against its declaration.

use std::ops::Deref;

use pangolin_wire::{
    endpoints::{Endpoint, Query},
    limits::check_values,
};

use crate::{
    body, call::Call, failure::ApiFailure, response::ApiResponse, routes::pangolin, warning, write::Findings,
};

/// The result of the handler of an endpoint.
pub(crate) type Reply<E> = Result<ApiResponse<<E as Endpoint>::Response>, ApiFailure>;

/// A [`Call`] whose caller has the permission that the endpoint declares.
pub(crate) struct CallTo<E> {
    call: Call,
    path: E,
}

impl<E: Endpoint> CallTo<E> {
    pub(crate) fn new(call: Call) -> Result<Self, ApiFailure> {
        Ok(Self { path: E::parse(&call.parameters)?, call })
    }

    /// The parameters of the path.
    pub(crate) fn path(&self) -> E {
        self.path.clone()
    }

    /// Parses the query.
    pub(crate) fn query(&self) -> Result<E::Query, ApiFailure> {
        let mut pairs = self.call.query_pairs();
        if self.call.request.is_pangolin && pangolin::SEARCHABLE.contains(&E::DECLARATION.name) {
            pairs.retain(|(name, _)| name != pangolin::SEARCH);
        }
        Ok(E::Query::parse(&pairs)?)
    }

    /// Parses the body.
    pub(crate) fn body(&self) -> Result<E::Body, ApiFailure> {
        let text = body::decode(&self.call.request.body)?;
        check_values(text.as_bytes(), E::DECLARATION.options.body_max).map_err(body::too_many_values)?;
        let parsed = body::parse(&text);
        if !E::DECLARATION.options.optional_body && parsed.is_ok() {
            body::reject_empty(&text)?;
        }
        if parsed.is_ok() {
            let notes = warning::plain(body::overridden_fields(&text)).collect();
            self.call.findings.add(Findings { openings: Vec::new(), notes });
        }
        parsed
    }
}

impl<E> Deref for CallTo<E> {
    type Target = Call;

    fn deref(&self) -> &Call {
        &self.call
    }
}
