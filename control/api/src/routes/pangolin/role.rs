//! Pangolin's requests that create and change a role.

use pangolin_core::{
    edit::pangolin::{Converted, Row},
    model::{RoleSpec, SentValues},
};
use serde_json::{Value, json};

use super::{
    fields::Fields,
    sent::{ObjectChange, PangolinObject},
    site::ignored,
};
use crate::failure::ApiFailure;

/// Reads the fields that only Pangolin has.
pub(crate) fn role_fields(fields: &mut Fields) -> Result<ObjectChange, ApiFailure> {
    let mut row = Row::default();
    fields.move_to::<String>(&mut row, &["description", "sshSudoMode"])?;
    fields.move_to::<bool>(&mut row, &["requireDeviceApproval", "allowSsh", "sshCreateHomeDir"])?;
    // Pangolin returns these lists as text.
    for name in ["sshSudoCommands", "sshUnixGroups"] {
        row.set(name, fields.take::<Vec<String>>(name)?.map(|list| json!(list).to_string()));
    }
    Ok(ObjectChange::new(row))
}

impl PangolinObject for RoleSpec {
    fn describe(&self) -> Value {
        json!({
            "description": null, "requireDeviceApproval": false, "allowSsh": false, "sshSudoMode": "none",
            "sshCreateHomeDir": true, "sshSudoCommands": "[]", "sshUnixGroups": "[]",
        })
    }

    fn sent_values(&mut self) -> &mut SentValues {
        &mut self.sent_values
    }

    fn convert(&mut self, request: &mut Row) -> Converted {
        Ok(ignored(
            request,
            &["requireDeviceApproval", "allowSsh"],
            "the cluster has no clients or private resources",
        ))
    }
}
