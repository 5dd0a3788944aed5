//! Pangolin's requests that create and change a target.

use pangolin_core::{
    ClusterState, ResourceId,
    edit::pangolin::{Converted, PRIORITY, Row, TargetNames, convert_check, convert_paths},
    model::{
        Key, OfKind as _, SentValues, Spec, TargetSpec,
        routing::{HeaderField, PathMatch},
    },
};
use serde_json::{Value, json};

use super::{
    fields::Fields,
    resource::raw_port,
    sent::{ObjectChange, PangolinObject},
};
use crate::{call::Call, failure::ApiFailure};

/// Reads a new target, or a change of one.
pub(crate) fn target(
    fields: &mut Fields,
    state: &ClusterState,
    resource: ResourceId,
    is_new: bool,
) -> Result<ObjectChange, ApiFailure> {
    let raw = raw_port(state, resource).map(|(protocol, _)| protocol);
    fields.only("mode", &[json!(raw.unwrap_or("http"))], "use the mode of the resource")?;
    // Pangolin's clients always send the site.
    fields.is_pangolin |= !is_new && fields.rest.contains_key("siteId");
    let mut row = Row::default();
    fields.copy_to(&mut row, &["ip", "path", "pathMatchType", "rewritePath"]);
    fields.move_to::<bool>(&mut row, &["hcEnabled", "hcFollowRedirects"])?;
    fields.move_to::<String>(&mut row, &["rewritePathType", "hcMode", "hcPath"])?;
    fields.move_to::<u32>(&mut row, &["hcInterval", "hcTimeout", "hcUnhealthyThreshold"])?;
    // Null only resets the following ones.
    row.0.retain(|_, value| !value.is_null());
    fields.move_to::<String>(&mut row, &["hcHostname", "hcScheme", "hcMethod", "hcTlsServerName"])?;
    fields.move_to::<u32>(&mut row, &["hcPort", "hcStatus", "hcUnhealthyInterval", "hcHealthyThreshold"])?;
    fields.move_to::<Vec<HeaderField>>(&mut row, &["hcHeaders"])?;
    if fields.is_pangolin {
        let reason = "the longest path has priority. For backup targets, use /target/ID/share";
        fields.only("priority", &[json!(PRIORITY)], reason)?;
        if let Some(protocol) = raw.filter(|_| is_new && fields.get("method").is_none()) {
            fields.set("method", protocol);
        }
    }
    Ok(ObjectChange::new(row))
}

/// Applies Pangolin's fields to a target, if the request has any.
pub(crate) fn change_target(
    call: &Call,
    change: Option<&ObjectChange>,
    key: &Key,
    spec: Spec,
) -> Result<Spec, ApiFailure> {
    let Some((change, mut target)) = change.zip(TargetSpec::of(&spec).cloned()) else { return Ok(spec) };
    change.apply(call, key, &mut target).map(|()| target.into())
}

/// Gives a new target the names that a client has set for its resource.
pub(crate) fn inherit_names(state: &ClusterState, target: &mut TargetSpec) {
    if let Some(resource) = state.resource_spec(target.resource_id) {
        TargetNames::of(&resource.shown()).apply(&TargetNames::default(), target);
    }
}

impl PangolinObject for TargetSpec {
    fn describe(&self) -> Value {
        let check = json!(self.health_check);
        let request = &self.health_request;
        json!({
            "ip": self.ip, "port": self.port, "method": self.method,
            "path": self.path, "pathMatchType": self.path_match_type, "rewritePath": self.rewrite_path,
            "rewritePathType": self.rewrite_path.as_ref().and(self.path_match_type),
            "hcEnabled": self.health_check.is_some(),
            "hcMode": self.health_check.as_ref().map(|check| if check.path.is_some() { "http" } else { "tcp" }),
            "hcPath": check["path"], "hcInterval": check["interval"], "hcTimeout": check["timeout"],
            "hcUnhealthyThreshold": check["unhealthyThreshold"],
            "hcHostname": request.host, "hcPort": request.port, "hcMethod": request.method, "hcStatus": request.status,
            "hcScheme": request.tls.map(|tls| if tls { "https" } else { "http" }),
            "hcUnhealthyInterval": null, "hcHealthyThreshold": null, "hcFollowRedirects": null, "hcHeaders": null,
            "hcTlsServerName": null,
        })
    }

    fn sent_values(&mut self) -> &mut SentValues {
        &mut self.sent_values
    }

    fn convert(&mut self, request: &mut Row) -> Converted {
        for path in [&mut self.path, &mut self.rewrite_path] {
            path.take_if(|path| path.is_empty());
        }
        self.path_match_type.take_if(|kind| self.path.is_none() && *kind == PathMatch::Prefix);
        if let Some(kind) = request.text("rewritePathType").filter(|_| self.path.is_some()) {
            let mut paths = self.shown();
            paths.0.retain(|name, _| name != "rewritePath" || kind != "stripPrefix");
            paths.0.extend(request.0.clone());
            convert_paths(&paths, self)?;
        }
        if !request.0.keys().any(|name| name.starts_with("hc")) {
            return Ok(Vec::new());
        }
        if request.has("hcPath") && !request.has("hcMode") {
            request.set("hcMode", Some("http"));
        }
        for (name, value) in
            self.shown().0.into_iter().filter(|(name, value)| name.starts_with("hc") && !value.is_null())
        {
            request.0.entry(name).or_insert(value);
        }
        convert_check(request, self)
    }
}
