//! Changing the name of the control host.

use pangolin_core::HostName;
use serde::{Deserialize, Serialize};

use crate::shape::{request, response};

response! {
    /// The names of the control host.
    ControlHostNames {
        /// The name at which people sign in.
        control_host: HostName,
        /// The zone of the cluster.
        zone: HostName,
        /// The former name, which works until it is removed.
        former: Option<HostName>,
        /// A name that gets a certificate in order to become the control host.
        next: Option<HostName>,
    }

    /// What a change of these names affects.
    ControlHostEffects {
        /// What is tied to the name, and what to do about it.
        effects: Vec<String>,
        /// Whether the new name has no certificate yet. Only a dry run succeeds without one.
        lacks_certificate: bool,
        /// Whether identity providers need a new redirect address first, or the certificate is imported.
        needs_confirmation: bool,
    }
}

request! {
    /// Request body of `POST /control-host`.
    SetControlHost {
        /// The new name.
        name: HostName,
        /// Only check the name, and list what is tied to the present one.
        #[serde(default)]
        dry_run: bool,
        /// Accept a name that does not resolve to the nodes, for example behind a CDN.
        #[serde(default)]
        skip_dns_check: bool,
    }

    /// Request body of `POST /control-host/remove`.
    RemoveControlHost {
        /// The former or the next name.
        name: HostName,
        /// Only list what ends with it.
        #[serde(default)]
        dry_run: bool,
        /// Remove it although people, sites or DNS records still need it.
        #[serde(default)]
        force: bool,
    }
}
