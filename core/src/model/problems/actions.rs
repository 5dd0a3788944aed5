//! What an operator can do about a problem, as data. Terminal, dashboard and alerts each present it in their own way.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{
    model::{problems::Remedy, record::Method},
    values::{CertificateId, DeadlineId, HostName, ResourceId, Slug, TargetId},
};

/// The remedy of a problem for people who don't use a terminal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advice {
    /// What to do, as whole sentences. It has no command for an action that has a form.
    pub text: String,
    /// The changes that the text suggests.
    pub actions: Vec<RemedyAction>,
}

impl Advice {
    /// Returns advice with one action.
    #[must_use]
    pub fn new(text: impl Into<String>, action: RemedyAction) -> Self {
        Self { text: text.into(), actions: vec![action] }
    }
}

/// A change that can end a problem. Actions are stored, so new variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub enum RemedyAction {
    AddTarget {
        org: Slug,
        resource: ResourceId,
        host: HostName,
    },
    EditTarget {
        resource: ResourceId,
        target: TargetId,
        correction: TargetCorrection,
    },
    EnableSite {
        org: Slug,
        site: Slug,
    },
    InviteConnector {
        org: Slug,
        site: Slug,
    },
    DrainNode {
        node: String,
    },
    ReplaceNode {
        node: String,
    },
    SetAddresses {
        node: String,
        addresses: Vec<IpAddr>,
    },
    RenewCertificate {
        certificate: CertificateId,
    },
    CreateOidcSecret {
        resource: ResourceId,
        host: HostName,
    },
    EditLogoutAddress {
        resource: ResourceId,
        host: HostName,
    },
    RevertChange {
        change: DeadlineId,
    },
    ReviewConflicts,
    /// It is never stored, because version 0.6 could not read it from the log.
    Open(Remedy),
}

/// The settings of a target that are probably wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub enum TargetCorrection {
    Address,
    Host,
    Method(Method),
    ServerName,
    Verification,
    HealthPath,
    Enable,
    HealthAddress,
    HealthStatus(u16),
    HealthTimeout(u32),
}

impl RemedyAction {
    /// Returns the command, in which values that only the operator knows are in capitals.
    #[must_use]
    pub fn command(&self) -> String {
        match self {
            Self::AddTarget { org, host, .. } => {
                format!(
                    "pangolinctl target create --org {org} --resource {host} --site SITE --ip ADDRESS --port PORT"
                )
            }
            Self::EditTarget { target, correction, .. } => {
                format!("pangolinctl target update {target} {}", correction.options())
            }
            Self::EnableSite { org, site } => {
                format!("pangolinctl site update {site} --org {org} --enabled true")
            }
            Self::InviteConnector { org, site } => format!("pangolinctl site invite {site} --org {org}"),
            Self::DrainNode { node } => format!("pangolinctl node drain {node}"),
            Self::ReplaceNode { node } => format!("pangolinctl node replace {node}"),
            Self::SetAddresses { addresses, .. } => {
                let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
                format!("sudo pangolinctl node set-address {}", addresses.join(" "))
            }
            Self::RenewCertificate { certificate } => format!("pangolinctl cert renew {certificate}"),
            Self::CreateOidcSecret { host, .. } => format!("pangolinctl access oidc {host} --new-secret"),
            Self::EditLogoutAddress { host, .. } => {
                format!("pangolinctl access oidc {host} --backchannel-logout URL")
            }
            Self::RevertChange { change } => format!("pangolinctl pending revert {change}"),
            Self::ReviewConflicts => "pangolinctl pending list --ended".to_owned(),
            Self::Open(remedy) => remedy.command(),
        }
    }
}

impl TargetCorrection {
    fn options(self) -> String {
        let fixed = match self {
            Self::Address => "--ip ADDRESS --port PORT",
            Self::Host => "--ip ADDRESS",
            Self::Method(Method::Http) => "--method http",
            Self::Method(Method::Https) => "--method https",
            Self::Method(Method::H2c) => "--method h2c",
            Self::Method(Method::Tcp) => "--method tcp",
            Self::Method(Method::Udp) => "--method udp",
            Self::ServerName => "--tls-server-name NAME",
            Self::Verification => "--tls-roots FILE --tls-server-name NAME",
            Self::HealthPath => "--health-path PATH",
            Self::Enable => "--enabled true",
            Self::HealthAddress => "--health-host ADDRESS --health-port PORT",
            Self::HealthStatus(status) => return format!("--health-status {status}"),
            Self::HealthTimeout(seconds) => return format!("--health-timeout {seconds}"),
        };
        fixed.to_owned()
    }
}
