//! What the API needs from the node that it runs on, with one trait for each subject.
//!
//! `src/cluster/admin/` implements them in files with the same names. No method has a default, so that a missing one does not
//! compile. The node of the tests is in `tests/support/api/src/one_node.rs`.

mod alerts;
mod changes;
mod databases;
mod dns_providers;
mod installation;
mod members;
mod status;
mod targets;
mod visitors;

use futures_util::future::BoxFuture;

pub use self::{
    alerts::AlertPort,
    changes::ChangePort,
    databases::{DatabasePort, ReportsError},
    dns_providers::DnsProviderPort,
    installation::{InstallationPort, NewToken},
    members::MembershipPort,
    status::StatusPort,
    targets::{LastCheck, TargetPort},
    visitors::{TrafficError, VisitorPort},
};
use crate::{
    backups::BackupPort, block_lists::BlockListPort, certificates::CertificatePort, identity::IdentityPort,
    keyring::KeyringPort, locations::LocationPort, zones::DnsPort,
};

/// What the API needs from the node, in addition to the state and the log of the cluster.
pub trait NodePort:
    AlertPort
    + ChangePort
    + DatabasePort
    + DnsProviderPort
    + InstallationPort
    + MembershipPort
    + StatusPort
    + TargetPort
    + VisitorPort
    + Send
    + Sync
    + 'static
{
    /// Backups of this node.
    fn backups(&self) -> &dyn BackupPort;

    /// New block lists. None on a witness.
    fn block_lists(&self) -> Option<&dyn BlockListPort>;

    /// Certificates of operators.
    fn certificates(&self) -> &dyn CertificatePort;

    /// DNS of this node.
    fn dns(&self) -> &dyn DnsPort;

    /// Identity providers and mail.
    fn identity(&self) -> &dyn IdentityPort;

    /// Keyring of this node.
    fn keyring(&self) -> &dyn KeyringPort;

    /// Uploads of location databases. None on a witness.
    fn locations(&self) -> Option<&dyn LocationPort>;

    /// Resolves when this node is about to stop, so that waiting requests get a response.
    fn stopping(&self) -> BoxFuture<'_, ()>;
}
