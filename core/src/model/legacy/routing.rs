//! The tables of paths, header fields and redirects.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    model::{
        Refusal,
        routing::{HeaderFields, PathMatch, PathRule, Redirect, host_header, server_name, typed_path},
    },
    values::{HostName, ResourceId, TargetId},
};

/// The requests that a target receives, and how the edge changes them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRouting {
    /// Paths of these requests. `None`: all requests that no other target of the resource receives by path.
    pub path: Option<PathRule>,
    /// Replacement for the path of the rule. `/` removes a prefix.
    pub rewrite: Option<String>,
    /// Value of the `Host` field, with an optional port. `None`: the value from the client.
    pub host_header: Option<String>,
    /// Server name of the TLS connection to the target. `None`: the target's host.
    pub server_name: Option<HostName>,
}

/// Changes of a [`TargetRouting`]. `None` keeps the current value, `Some(None)` removes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRoutingPatch {
    /// The path.
    pub path: Option<Option<String>>,
    /// Type of the path rule. The default for a new path is a prefix.
    pub kind: Option<PathMatch>,
    /// Replacement for the path.
    pub rewrite: Option<Option<String>>,
    /// Value of the `Host` field.
    pub host_header: Option<Option<String>>,
    /// Server name for TLS.
    pub server_name: Option<Option<String>>,
}

impl TargetRoutingPatch {
    /// Returns the resulting settings.
    ///
    /// # Errors
    /// A value is invalid, or needs a path that the target does not have.
    pub fn over(&self, before: &TargetRouting) -> Result<TargetRouting, Refusal> {
        let known = before.path.as_ref();
        let path = match &self.path {
            Some(path) => path.as_deref(),
            None => known.map(|rule| rule.path.as_str()),
        };
        let kind = self.kind.or(known.map(|rule| rule.kind)).unwrap_or_default();
        let path = path.map(|path| PathRule::new(kind, path)).transpose()?;
        let rewrite = match &self.rewrite {
            Some(rewrite) => rewrite.as_deref().map(typed_path).transpose()?,
            None => before.rewrite.clone().filter(|_| path.is_some()),
        };
        if path.is_none() && self.kind.is_some() {
            return Err(Refusal::Invalid("a path match needs a path: set it as well".to_owned()));
        }
        let host_header = match &self.host_header {
            Some(host) => host.as_deref().map(host_header).transpose()?,
            None => before.host_header.clone(),
        };
        let server_name = match &self.server_name {
            Some(name) => name.as_deref().map(server_name).transpose()?,
            None => before.server_name.clone(),
        };
        Ok(TargetRouting { path, rewrite, host_header, server_name })
    }
}

impl TargetRouting {
    /// Checks that the settings could have been created by [`TargetRoutingPatch::over`].
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn check(&self) -> Result<(), Refusal> {
        let same = TargetRoutingPatch {
            path: Some(self.path.as_ref().map(|rule| rule.path.clone())),
            kind: self.path.as_ref().map(|rule| rule.kind),
            rewrite: Some(self.rewrite.clone()),
            host_header: Some(self.host_header.clone()),
            server_name: Some(self.server_name.as_ref().map(ToString::to_string)),
        };
        if self.path.is_none() && self.rewrite.is_some() {
            return Err(Refusal::Invalid("a path can only be rewritten if the target has one".to_owned()));
        }
        match same.over(&Self::default())? == *self {
            true => Ok(()),
            false => Err(Refusal::Invalid("a path or host name is not in normal form".to_owned())),
        }
    }
}

/// Routing settings of all resources. Default settings are not stored, so equal states have equal bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routing {
    /// Settings of targets.
    pub targets: OrdMap<TargetId, TargetRouting>,
    /// Header fields that the edge sets for resources.
    pub headers: OrdMap<ResourceId, HeaderFields>,
    /// Redirects of resources.
    pub redirects: OrdMap<(ResourceId, PathRule), Redirect>,
}

impl Routing {
    /// Returns the settings of a target.
    #[must_use]
    pub fn target(&self, id: TargetId) -> TargetRouting {
        self.targets.get(&id).cloned().unwrap_or_default()
    }

    /// Returns the header fields that the edge sets for a resource.
    #[must_use]
    pub fn headers(&self, id: ResourceId) -> HeaderFields {
        self.headers.get(&id).cloned().unwrap_or_default()
    }

    /// Returns the redirects of a resource.
    pub fn redirects_of(&self, id: ResourceId) -> impl Iterator<Item = (&PathRule, &Redirect)> {
        let first = PathRule { kind: PathMatch::Exact, path: String::new() };
        let from = self.redirects.range((id, first)..);
        from.take_while(move |((of, _), _)| *of == id).map(|((_, path), redirect)| (path, redirect))
    }

    /// Returns the path rule of a target. `None`: it receives all other requests.
    #[must_use]
    pub fn path(&self, id: TargetId) -> Option<&PathRule> {
        self.targets.get(&id)?.path.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_refused_with_the_reason() {
        let text = |text: &str| Some(Some(text.to_owned()));
        let none = TargetRoutingPatch::default();
        for (patch, reason) in [
            (TargetRoutingPatch { path: text("/a?b"), ..none.clone() }, "without ?"),
            (TargetRoutingPatch { path: text("/a/*"), ..none.clone() }, "without *"),
            (TargetRoutingPatch { path: text("https://a.example/b"), ..none.clone() }, "after the host name"),
            (TargetRoutingPatch { path: text("/a\r\nb"), ..none.clone() }, "control character"),
            (TargetRoutingPatch { path: text(&"/a".repeat(600)), ..none.clone() }, "1024"),
            (TargetRoutingPatch { kind: Some(PathMatch::Exact), ..none.clone() }, "needs a path"),
            (TargetRoutingPatch { host_header: text("a b"), ..none.clone() }, "invalid Host header"),
            (TargetRoutingPatch { host_header: text("a.example:x"), ..none.clone() }, "1 to 65535"),
            (TargetRoutingPatch { host_header: text("a.example\r\nx: y"), ..none.clone() }, "invalid Host"),
            (TargetRoutingPatch { server_name: text("*.example.org"), ..none }, "without *"),
        ] {
            let refusal = patch.over(&TargetRouting::default()).expect_err("refused").to_string();
            assert!(refusal.contains(reason), "{patch:?}: {refusal}");
        }
        let rewritten = TargetRouting { rewrite: Some("/".to_owned()), ..TargetRouting::default() };
        assert!(rewritten.check().is_err());
    }

    #[test]
    fn other_settings_do_not_change() {
        let text = |text: &str| Some(Some(text.to_owned()));
        let first = TargetRoutingPatch {
            path: text("/api"),
            rewrite: text("/"),
            host_header: text("Backend:8080"),
            server_name: text("backend.example"),
            ..TargetRoutingPatch::default()
        };
        let first = first.over(&TargetRouting::default()).expect("valid");
        let exact = TargetRoutingPatch { kind: Some(PathMatch::Exact), ..TargetRoutingPatch::default() };
        let exact = exact.over(&first).expect("valid");
        let path = Some(PathRule { kind: PathMatch::Exact, path: "/api".to_owned() });
        assert_eq!(exact, TargetRouting { path, ..first.clone() });
        let without = TargetRoutingPatch { path: Some(None), ..TargetRoutingPatch::default() };
        assert_eq!(
            without.over(&first).expect("valid"),
            TargetRouting { path: None, rewrite: None, ..first }
        );
    }
}
