//! One thing that a change opens, and its text for people. The texts contain no secrets.

use std::fmt;

use ipnet::IpNet;

use super::{BanOpening, NetworkOpening, TokenOpening};
use crate::{
    model::{Key, decision::Edit, rules::Rule, traffic::PortKind},
    values::{HostName, ResourceId, Slug, join},
};

/// Access that exists after a change, and might not have existed before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opening {
    /// The object that gives the access.
    pub key: Key,
    /// The name that visitors reach, if it is only one.
    pub host: Option<HostName>,
    /// The other resource that had this name before, also a wildcard or a disabled one.
    pub former: Option<ResourceId>,
    /// The cause.
    pub kind: OpeningKind,
}

/// The cause of an [`Opening`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpeningKind {
    /// A resource is served under a name that it did not have.
    Published {
        /// Whether visitors need no credentials.
        is_public: bool,
    },
    /// The name leads to this new address.
    Target(String),
    /// This account, credential or source of accounts is new.
    Created(String),
    /// These fields of this object can give more access.
    Settings(String, Vec<Edit>),
    /// A name of a protected resource now belongs to a wildcard, or has left one for a public resource.
    Taken {
        /// The host name of the former resource.
        from: HostName,
        /// The host name of the resource that serves the name now.
        by: HostName,
        /// Whether visitors need no credentials.
        is_public: bool,
    },
    /// The name of a public resource that led nowhere now belongs to this wildcard.
    Answered(HostName),
    /// The name was protected.
    Public,
    /// These stored methods work again, because no second factor is required.
    Methods(Vec<String>),
    /// The resource no longer requires a second factor.
    SecondFactor,
    /// This rule has kept visitors out, and is gone.
    Rule(Rule),
    /// These rules have limited the others, and are gone.
    RuleLimit(Vec<String>),
    /// This rule of this organisation has kept visitors out, and is gone.
    OrgRule(Slug, Rule),
    /// The resource no longer needs a known device.
    Device,
    /// The name now belongs to this resource, to which the rules of the organisation don't apply.
    Exempt(HostName),
    /// The application no longer needs a VPN profile.
    VpnOnly,
    /// The targets of this private port are now behind a public one.
    Private(PortKind),
    /// This port is no longer limited to admitted networks.
    Admitted(PortKind),
    /// This limit of requests per minute at one node was raised.
    Rate(u32),
    /// This limit of requests per minute in the cluster was raised.
    ClusterRate(u32),
    /// Isolated nodes accept credentials for more than these seconds.
    Grace(u64),
    /// These new ports avoid the access settings of their resource.
    Unprotected(Vec<PortKind>),
    /// This port no longer denies these networks.
    Denied(PortKind, Vec<IpNet>),
    /// This port is no longer limited to these networks.
    Allowed(PortKind, Vec<IpNet>),
    /// The port `tls` has kept clients away from the HTTP targets, and was closed.
    TlsClosed {
        /// Whether visitors need no credentials.
        is_public: bool,
    },
    /// The rules of these names now see the address of a proxy.
    Proxy(Vec<HostName>),
    /// This provider can sign in to the accounts of these administrators.
    Administrators(Slug, Vec<String>),
    /// Every account at this issuer can become a member of this organisation.
    Membership(String, Slug),
    /// This address no longer belongs to a suspended user.
    Address(String),
    /// There is a new way to get tokens of OpenID Connect.
    Tokens(TokenOpening),
    /// Banned clients can get access.
    Ban(BanOpening),
    /// The people of a network reach more.
    Network(NetworkOpening),
}

impl OpeningKind {
    /// Returns whether the opening is the new value itself. The others are lost restrictions and side effects, which a request
    /// can cause without containing them.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        match self {
            Self::Published { .. } | Self::Target(_) | Self::Created(_) | Self::Settings(..) => true,
            Self::Tokens(opening) => opening.is_direct(),
            Self::Network(opening) => opening.is_direct(),
            Self::Ban(BanOpening::Exempted(..)) => true,
            _ => false,
        }
    }
}

impl Opening {
    /// Returns whether its text is more than a list of changed fields.
    #[must_use]
    pub fn has_own_text(&self) -> bool {
        match &self.kind {
            OpeningKind::Settings(_, edits) => is_new_secret(edits) || deletes_requests(edits),
            _ => true,
        }
    }
}

/// Joins entries of settings. Unlike names of objects, they are never shortened, because the last entry can be the widest.
fn join_all(entries: &[impl ToString]) -> String {
    entries.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn is_new_secret(edits: &[Edit]) -> bool {
    edits.iter().all(|edit| edit.field == "connectorSecret")
}

fn deletes_requests(edits: &[Edit]) -> bool {
    edits.iter().any(|edit| ["requestsOnDisk", "requestDiskMib"].contains(&&*edit.field))
}

impl fmt::Display for Opening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use OpeningKind as K;
        let host = self.host.as_ref().map_or("", HostName::as_str);
        match &self.kind {
            K::Published { is_public: true } => write!(f, "{host} is now published, without a sign-in"),
            K::Published { is_public: false } => write!(f, "{host} is now published, with a sign-in"),
            K::Target(address) => write!(f, "{host} now leads to {address}"),
            K::Created(object) => write!(f, "{object} can now give access"),
            K::Settings(object, edits) if is_new_secret(edits) => {
                write!(f, "{object} has a new secret, with which a connector can sign in")
            }
            K::Settings(object, edits) if deletes_requests(edits) => {
                write!(
                    f,
                    "{object}: {}. With `false` or less space, the nodes permanently delete requests and visits",
                    join_all(edits)
                )
            }
            K::Settings(object, edits) => write!(f, "{object} can give more access: {}", join_all(edits)),
            K::Taken { from, by, .. } if by.as_str() == host => {
                write!(f, "{host} is now public: the restrictions of {from} do not apply to it")
            }
            K::Taken { by, is_public: true, .. } => write!(
                f,
                "{host} is now public: {by} serves it. To keep a name closed, keep its application protected and disable it"
            ),
            K::Taken { by, is_public: false, .. } => write!(
                f,
                "{by} now serves {host}, with its own access settings. To keep a name closed, disable its application \
                 instead of deleting it"
            ),
            K::Answered(by) => write!(f, "{host} had no working target, and {by} now serves it"),
            K::Public => write!(f, "{host} was protected, and is now public"),
            K::Methods(methods) => write!(
                f,
                "these give access to {host} again: {}. To remove them, use `pangolinctl access set` or `pangolinctl \
                 access key delete`",
                join(methods)
            ),
            K::SecondFactor => {
                write!(f, "{host} no longer requires a second factor, also not of users whom you add later")
            }
            K::Rule(rule) => write!(f, "{host} no longer has the rule \"{rule}\""),
            K::RuleLimit(rules) => write!(f, "{host} no longer has the rule limit \"{}\"", join_all(rules)),
            K::OrgRule(org, rule) => write!(f, "org {org} no longer has the rule \"{rule}\""),
            K::Device => write!(f, "{host} no longer needs a known device"),
            K::Exempt(by) => {
                write!(
                    f,
                    "the rules of the organisation no longer apply to {host}: the application {by} serves it"
                )
            }
            K::VpnOnly => write!(f, "{host} can now be reached without the VPN"),
            K::Private(port) => {
                write!(f, "the service at the private port {port} of {host} now has a public port")
            }
            K::Admitted(port) => write!(f, "port {port} of {host} is no longer limited to admitted networks"),
            K::Rate(rate) => write!(f, "{host} no longer limits clients to {rate} requests per minute"),
            K::ClusterRate(rate) => {
                write!(f, "{host} no longer limits clients to {rate} requests per minute in the cluster")
            }
            K::Grace(seconds) => {
                write!(f, "isolated nodes now accept credentials for {host} for more than {seconds} s")
            }
            K::Unprotected(ports) if ports == &[PortKind::Tls] => write!(
                f,
                "https://{host} is not protected: the port tls forwards its connections without a sign-in, and checks only \
                 their addresses. To close it: pangolinctl port close tls --resource {host}"
            ),
            K::Unprotected(ports) => {
                write!(
                    f,
                    "the open ports {} of {host} need no sign-in: they check only the addresses of clients",
                    join_all(ports)
                )
            }
            K::Denied(port, networks) => {
                write!(f, "port {port} of {host} no longer denies {}", join_all(networks))
            }
            K::Allowed(port, networks) => {
                write!(f, "port {port} of {host} is no longer limited to {}", join_all(networks))
            }
            K::TlsClosed { is_public } => {
                let access = if *is_public { "is public" } else { "needs only a sign-in" };
                write!(f, "https://{host} {access}: the port tls and its networks no longer apply")
            }
            K::Proxy(hosts) => write!(
                f,
                "clients behind these proxies now have the proxy's address, which might pass the access rules of {}",
                join(hosts)
            ),
            K::Administrators(provider, emails) => {
                write!(
                    f,
                    "{provider} can now sign in to the accounts of these administrators: {}",
                    join(emails)
                )
            }
            K::Membership(issuer, org) => write!(
                f,
                "anyone with an account at {issuer} can now become a member of org {org}, and use the applications for \
                 its members"
            ),
            K::Tokens(opening) => opening.write(host, f),
            K::Network(opening) => opening.write(host, f),
            K::Ban(opening) => opening.write(&self.key, f),
            K::Address(email) => write!(
                f,
                "the suspension no longer covers {email}: anyone who reads its mail can be a guest of applications that \
                 accept it"
            ),
        }
    }
}
