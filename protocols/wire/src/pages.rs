//! Settings of the pages that visitors see: maintenance, and the name and logo of the operator.

use pangolin_core::{Timestamp, model::MaintenanceSpec};
use serde::{Deserialize, Serialize};

use crate::{
    Moment,
    shape::{request, response},
};

response! {
    /// When visitors of a resource get the maintenance page.
    #[derive(Default)]
    Maintenance {
        /// Whether the resource is in maintenance now, because of `enabled` or `start`.
        active: bool,
        /// Maintenance was started without a plan. It is over if `end` has passed.
        enabled: bool,
        /// Start of planned maintenance.
        start: Option<Moment>,
        /// End of the maintenance.
        end: Option<Moment>,
        /// Whether visitors also get the page whenever no target works.
        automatic: bool,
        /// The text for visitors.
        text: String,
    }

    /// The name and the logo of the operator.
    Branding {
        /// The name.
        name: Option<String>,
        /// The logo as a `data:` URL. Show it only with `img`, because an SVG file can contain scripts.
        logo: Option<String>,
    }
}

impl Maintenance {
    /// Describes the settings at a time.
    #[must_use]
    pub fn new(spec: MaintenanceSpec, now: Timestamp) -> Self {
        let active = spec.is_active(now);
        let MaintenanceSpec { enabled, start, end, automatic, text } = spec;
        Self { active, enabled, start, end, automatic, text }
    }
}

request! {
    /// Request body of `POST /resource/{resourceId}/maintenance`. Missing fields keep their values, except that `enabled`,
    /// `start` and `end` replace each other: `{"enabled": false}` ends the maintenance, and cancels a plan.
    #[derive(Default)]
    SetMaintenance {
        /// Start the maintenance now.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        enabled: Option<bool>,
        /// Start it at this time instead.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        start: Option<Moment>,
        /// End it at this time. Without `enabled` and `start`, this changes only the end.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        end: Option<Moment>,
        /// Also show the page whenever no target works.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        automatic: Option<bool>,
        /// Plain text for visitors, at most 500 characters. Empty: none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    }

    /// Request body of `POST /branding`. Missing fields keep their values.
    #[derive(Default)]
    UpdateBranding {
        /// The name of the operator. Empty: remove it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// A PNG, JPEG, WebP or SVG file of at most 32 KiB, in Base64 or as a `data:` URL. Empty: remove the logo.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        logo: Option<String>,
    }
}
