//! A remedy as data, from which the terminal writes a command, and the dashboard a button.

use std::{fmt, net::IpAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::values::{DeadlineId, HostName, ResourceId, Revision, Slug, TargetId, UserId};

/// Something that an operator can do with a command, or on a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remedy {
    /// What it achieves, such as `add a mail server`. It follows "To" in a terminal, and is the text of the button.
    pub purpose: String,
    /// The arguments of `pangolinctl`. Values that only the operator knows are in capitals.
    pub arguments: String,
    /// The page that does the same.
    pub page: Page,
}

impl Remedy {
    /// Returns a remedy with these fields.
    #[must_use]
    pub fn new(purpose: impl Into<String>, arguments: impl Into<String>, page: Page) -> Self {
        Self { purpose: purpose.into(), arguments: arguments.into(), page }
    }

    /// Returns the whole command.
    #[must_use]
    pub fn command(&self) -> String {
        format!("pangolinctl {}", self.arguments)
    }
}

/// Writes the sentence for a terminal, without a full stop.
impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "To {}, run `{}`", self.purpose, self.command())
    }
}

/// Whose settings a page changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageScope {
    /// Only administrators of the cluster can use it.
    Cluster,
    /// Administrators of an organisation can use it, too.
    Org,
}

macro_rules! pages {
    ($($page:ident $({ $($field:ident: $type:ty),* })? = $scope:ident $path:literal,)*) => {
        /// A page or a form of the dashboard.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[expect(missing_docs, reason = "the paths say it")]
        pub enum Page {
            $($page $({ $($field: $type),* })?,)*
        }

        impl Page {
            /// The paths of all pages, with their parameters in braces. The dashboard tests that it has them.
            pub const PATTERNS: &[&str] = &[$($path),*];

            /// Returns the path. The types of its parameters have no characters that need escaping.
            #[must_use]
            pub fn path(&self) -> String {
                match self {
                    $(Self::$page $({ $($field),* })? => format!($path $($(, $field = $field)*)?),)*
                }
            }

            /// Returns whose settings it changes.
            #[must_use]
            pub fn scope(&self) -> PageScope {
                match self {
                    $(Self::$page { .. } => PageScope::$scope,)*
                }
            }
        }
    };
}

pages! {
    Access { resource: ResourceId } = Org "/resources/id/{resource}/access",
    AccessPeople { resource: ResourceId } = Org "/resources/id/{resource}/access/people",
    OidcClient { resource: ResourceId } = Org "/resources/id/{resource}/access/oidc",
    OidcSecret { resource: ResourceId } = Org "/resources/id/{resource}/access/oidc/secret",
    RemoveResource { resource: ResourceId } = Org "/resources/id/{resource}/remove",
    Setup { resource: ResourceId } = Org "/resources/id/{resource}/setup",
    EditTarget { resource: ResourceId, target: TargetId } = Org "/resources/id/{resource}/targets/{target}/edit",
    Site { org: Slug, site: Slug } = Org "/sites/{org}/{site}",
    InviteConnector { org: Slug, site: Slug } = Org "/sites/{org}/{site}/invite",
    AddDomain = Org "/dns/new",
    Domain { name: HostName } = Org "/dns/{name}",
    ConnectDnsProvider { zone: HostName } = Cluster "/dns/{zone}/provider/connect",
    ResumeDnsProvider { zone: HostName } = Cluster "/dns/{zone}/provider/resume",
    DisconnectDnsProvider { zone: HostName } = Cluster "/dns/{zone}/provider/disconnect",
    Certificates = Cluster "/certificates",
    ImportCertificate = Org "/certificates/import",
    EditIssuer { name: Slug } = Cluster "/certificates/issuers/{name}/edit",
    InvitePerson = Cluster "/people/invite",
    Person { user: UserId } = Cluster "/people/{user}",
    PasswordLink { user: UserId } = Cluster "/people/{user}/link",
    SuspendPerson { user: UserId } = Cluster "/people/{user}/suspend",
    ResumePerson { user: UserId } = Cluster "/people/{user}/resume",
    AddDevice = Cluster "/devices/new",
    Devices = Cluster "/devices",
    EditIdentityProvider { id: Slug } = Cluster "/identity/providers/{id}/edit",
    EditMailServer = Cluster "/identity/mail/edit",
    TestMailServer = Cluster "/identity/mail/test",
    Vpn = Cluster "/vpn",
    EnableVpn = Cluster "/vpn/enable",
    Bans = Org "/bans",
    ReplaceBlockList { name: Slug } = Cluster "/bans/new-list?name={name}",
    Exempt { network: IpNet } = Cluster "/bans/exempt?network={network}",
    ExemptInOrg { network: IpNet, org: Slug } = Org "/bans/exempt?network={network}&org={org}",
    EditAlertChannel { name: Slug } = Cluster "/settings/alerts/{name}/edit",
    TestAlertChannel { name: Slug } = Cluster "/settings/alerts/{name}/test",
    EditHeartbeat = Cluster "/settings/heartbeat/edit",
    TestHeartbeat = Cluster "/settings/heartbeat/test",
    ClusterSettings = Cluster "/settings/cluster",
    AllClusterSettings = Cluster "/settings/all/cluster",
    OrgLimits { org: Slug } = Cluster "/settings/orgs/{org}/limits",
    RemoveNode { name: Slug } = Cluster "/nodes/{name}/remove",
    Nodes = Cluster "/nodes",
    ResumeFloating { address: IpAddr } = Cluster "/floating/resume?address={address}",
    ResumeEverything = Cluster "/backups/resume",
    Undo { revision: Revision } = Cluster "/events/{revision}/undo",
    KeepChange { change: DeadlineId } = Org "/temporary-changes/{change}/keep",
    CreateApiKey = Org "/keys/new",
    RevokeApiKey { id: String } = Org "/keys/{id}/revoke",
}

#[test]
fn a_remedy_has_a_sentence_and_a_path() {
    let remedy = Remedy::new(
        "resume the person",
        "user resume ada@example.com",
        Page::ResumePerson { user: UserId(7) },
    );
    assert_eq!(remedy.to_string(), "To resume the person, run `pangolinctl user resume ada@example.com`");
    assert_eq!((remedy.page.path().as_str(), remedy.page.scope()), ("/people/7/resume", PageScope::Cluster));
}
