//! Separates Pangolin's fields of a request body from those that the route declares.

use pangolin_core::edit::pangolin::Row;
use pangolin_wire::endpoints::Endpoint;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::{body, call_to::CallTo, failure::ApiFailure};

/// The fields of a request body.
pub(crate) struct Fields {
    /// The fields that remain for the route.
    pub(super) rest: Map<String, Value>,
    /// The request is below `/v1`, or has a field that only Pangolin knows.
    pub(super) is_pangolin: bool,
}

impl Fields {
    /// Removes a field that only Pangolin knows, and returns its value. Null is the same as a missing field.
    pub(super) fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, ApiFailure> {
        Ok(self.take_nullable(name)?.flatten())
    }

    /// Like [`Self::take`], but null is `Some(None)`.
    pub(super) fn take_nullable<T: DeserializeOwned>(
        &mut self,
        name: &str,
    ) -> Result<Option<Option<T>>, ApiFailure> {
        let Some(value) = self.rest.remove(name) else { return Ok(None) };
        self.is_pangolin = true;
        let invalid = |error| ApiFailure::invalid(format!("invalid request at {name}: {error}")).field(name);
        serde_json::from_value(value).map(Some).map_err(invalid)
    }

    /// Moves fields of one type to a row. Null stays null.
    pub(super) fn move_to<T: DeserializeOwned>(
        &mut self,
        row: &mut Row,
        names: &[&str],
    ) -> Result<(), ApiFailure> {
        names.iter().try_for_each(|name| {
            row.set(name, self.rest.get(*name).cloned());
            self.take::<T>(name).map(drop)
        })
    }

    /// Copies fields of the route to a row, unless they are null.
    pub(super) fn copy_to(&self, row: &mut Row, names: &[&str]) {
        names.iter().for_each(|name| row.set(name, self.get(name).cloned()));
    }

    /// Removes a field that has no setting here. It must be null, or a value that describes what the cluster does anyway.
    pub(super) fn only(&mut self, name: &str, allowed: &[Value], reason: &str) -> Result<(), ApiFailure> {
        match self.take::<Value>(name)? {
            Some(value) if !allowed.contains(&value) => Err(unsupported(name, reason)),
            _ => Ok(()),
        }
    }

    /// Returns a field that remains, unless it is null.
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.rest.get(name).filter(|value| !value.is_null())
    }

    /// Sets a field for the route.
    pub(super) fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.rest.insert(name.to_owned(), value.into());
    }
}

/// The error for a value that Pangolin accepts, but that can't have the same effect here.
pub(super) fn unsupported(name: &str, reason: &str) -> ApiFailure {
    ApiFailure::invalid(format!("unsupported value of {name}: {reason}")).field(name)
}

impl<E: Endpoint> CallTo<E> {
    /// Parses a body that can have Pangolin's fields. `convert` removes or replaces them. Its result is returned only for
    /// Pangolin's requests, and others are parsed unchanged.
    pub(crate) fn body_with<T>(
        &self,
        convert: impl FnOnce(&mut Fields) -> Result<T, ApiFailure>,
    ) -> Result<(E::Body, Option<T>), ApiFailure> {
        // Pangolin's fields can give access, for which a session would need a recent sign-in.
        let has_session = self.request.caller.credentials.session_key().is_some();
        let rest = body::parse::<Map<String, Value>>(&body::decode(&self.request.body)?).unwrap_or_default();
        if !has_session && !rest.is_empty() {
            let mut fields = Fields { rest, is_pangolin: self.request.is_pangolin };
            let converted = convert(&mut fields);
            if fields.is_pangolin {
                let converted = converted?;
                return Ok((body::parse(&Value::Object(fields.rest).to_string())?, Some(converted)));
            }
        }
        Ok((self.body()?, None))
    }
}
