//! Access to resources: settings, share links and access tokens.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use pangolin_core::{
    HostName, ResourceId, RoleId,
    access::summary::AccessSummary,
    model::access::{AccessKeyKind, VpnAccess},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    Moment, NameList, Pagination,
    catalog::nullable,
    shape::{nullable_object, request, response},
};

/// Whether visitors need permission.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AccessMode {
    /// Everyone has access, unless a rule denies it.
    #[default]
    Public,
    /// Visitors need one of the access methods, a share link or an access token.
    Protected,
}

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AccessDecision {
    /// The service receives it.
    Allow,
    /// The visitor has to enter the PIN or password.
    Login,
    /// The program has to send Basic credentials.
    Challenge,
    /// It is denied.
    Deny,
    /// The edge answers the preflight itself.
    Preflight,
    /// It is malformed.
    Refuse,
    /// There were too many attempts.
    Wait,
    /// The node can't decide.
    Unsure,
}

response! {
    /// Response to `GET /resource/{resourceId}/access`: who has access to a resource. Secrets are never returned.
    ResourceAccess {
        /// The resource.
        resource_id: ResourceId,
        /// Its name.
        full_domain: HostName,
        /// Whether visitors need permission.
        access: AccessMode,
        /// Who can get in, with the rules and the ports.
        #[serde(default)]
        access_summary: AccessSummary,
        /// Visitors can enter a PIN.
        pin: bool,
        /// Visitors can enter a password.
        password: bool,
        /// Users with Basic credentials.
        basic: Vec<String>,
        /// The share links and access tokens that have not expired, by id. Each gives access to anyone who has it.
        #[serde(default)]
        access_keys: Vec<AccessKey>,
        /// Users who have access after signing in with their account; none = accounts give no access.
        #[serde(default)]
        sign_in: Option<SignInAccess>,
        /// The application is a client of OpenID Connect. `signIn` then decides who gets tokens, also if it is public.
        #[serde(default)]
        oidc: bool,
        /// People who have access with a code that is sent to them: email addresses, or `*@DOMAIN`.
        #[serde(default)]
        guests: Vec<String>,
        /// Visitors also need a known device, unless a rule allows the request.
        #[serde(default)]
        device: bool,
        /// Whether the web application accepts or requires VPN profiles.
        #[serde(default)]
        vpn: VpnAccess,
        /// Seconds for which people with access can admit their network.
        admit_seconds: Option<u32>,
        /// The ports that these people reach through the VPN.
        #[serde(default)]
        private_ports: Vec<String>,
        /// The resource or its organisation requires a second factor, so PIN, password, Basic credentials and codes give no
        /// access.
        #[serde(default)]
        needs_second_factor: bool,
        /// The rules by their number, for example `deny country not DE`. The lowest number is checked first.
        rules: BTreeMap<u32, String>,
        /// Origins of other sites whose scripts can use the resource.
        origins: Vec<String>,
        /// For how long a node that is isolated accepts credentials that might have been revoked; none = without a limit.
        isolated_grace_seconds: Option<u64>,
        /// Most requests per minute of one client at one node; none = without a limit.
        requests_per_minute: Option<u32>,
        /// Most requests per minute of one client at all nodes together; none = without a limit.
        #[serde(default)]
        cluster_requests_per_minute: Option<u32>,
        /// Further lists of rules. Each is checked on its own, and can only make the result of `rules` stricter.
        #[serde(default)]
        rule_limits: Vec<Vec<String>>,
        /// The rules of the organisation that apply, with their numbers. They can only make the result stricter.
        #[serde(default)]
        org_rules: Vec<String>,
        /// The resource is exempt from the rules of its organisation, so `orgRules` is empty.
        #[serde(default)]
        skip_org_rules: bool,
        /// The site or manifest that manages the resource, such as `site home, with labels`; none = only operators do.
        #[serde(default)]
        managed_by: Option<String>,
        /// For a resource of a site: what operators have restricted, which the site can't change.
        #[serde(default)]
        restrictions: Vec<String>,
        /// The conditions of rules, `country` and `asn`, for which no node has a location database.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        unknown_conditions: Vec<String>,
        /// Settings that probably have another effect than expected.
        warnings: Vec<String>,
        /// The remedies of the warnings as data.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        advice: Vec<crate::MessageAdvice>,
    }

    /// A network that a person has admitted to a resource. Everyone in it gets in.
    Admission {
        /// An IPv4 address with `/32`, or an IPv6 network with `/64`.
        network: String,
        /// Its first address.
        address: IpAddr,
        /// Email address of the person.
        email: String,
        /// When it was admitted.
        created_at: Moment,
        /// When it ends, unless the person's session or access ends earlier.
        expires_at: Moment,
    }

    /// Response to `GET /resource/{resourceId}/admissions`.
    AdmissionList {
        /// The admissions that are in effect.
        admissions: Vec<Admission>,
        /// Position of this page.
        pagination: Pagination,
    }

    /// Users with access to a resource. Administrators always have it.
    SignInAccess {
        /// All members of the organisation.
        members: bool,
        /// Email addresses of users.
        users: Vec<String>,
        /// Roles whose users have access.
        role_ids: Vec<RoleId>,
        /// Names of these roles.
        #[serde(default)]
        roles: Vec<String>,
        /// Email addresses of all users who have access. Administrators of the cluster who are not members of the
        /// organisation are listed only for callers with rights for the cluster.
        #[serde(default)]
        people: NameList,
        /// A second factor is required.
        second_factor: bool,
    }

    /// Response to `GET /resource/{resourceId}/access/explain`: what happens to a request, and why.
    AccessExplanation {
        /// The result.
        result: AccessDecision,
        /// Why.
        reason: String,
        /// The rule that decides, if one does.
        rule: Option<String>,
        /// Result and reason as text.
        text: String,
    }

    /// A share link or an access token.
    AccessKey {
        /// Id: the public half of its text.
        access_key_id: String,
        /// The resource that it gives access to.
        resource_id: ResourceId,
        /// The host name of this resource.
        #[serde(default)]
        full_domain: Option<HostName>,
        /// Share link or access token.
        kind: AccessKeyKind,
        /// Its name, for people.
        name: String,
        /// When it was created.
        created_at: Moment,
        /// When it expires; none = never.
        expires_at: Option<Moment>,
        /// How many browsers can still open the link; none = without a limit.
        uses_left: Option<u32>,
    }

    /// Response to `GET /resource/{resourceId}/access-keys` and `GET /org/{orgId}/access-keys`.
    AccessKeyList {
        /// The keys, by id.
        access_keys: Vec<AccessKey>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// Response to `PUT /resource/{resourceId}/access-key`.
    CreatedAccessKey {
        /// The key.
        #[serde(flatten)]
        access_key: AccessKey,
        /// Its text, `ID.SECRET`. Shown only once: none in the response to a repeated request.
        key: Option<String>,
        /// The address to share, if it is a link. It contains the secret.
        url: Option<String>,
    }
}

request! {
    /// Request body of `PUT /resource/{resourceId}/access`, which replaces all settings, and of
    /// `POST /resource/{resourceId}/access`, which changes only the given ones.
    #[derive(Default)]
    SetAccess {
        /// Whether visitors need permission. A new PIN, password or user protects the resource as well. Users don't if it has
        /// a client of OpenID Connect: they then decide who gets tokens.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        access: Option<AccessMode>,
        /// A PIN of 6 to 12 digits; a null removes it.
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        pin: Option<Option<String>>,
        /// A password that several people share; a null removes it.
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        password: Option<Option<String>>,
        /// Passwords of users with Basic credentials; a null removes the user. Others stay.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        basic: BTreeMap<String, Option<String>>,
        /// Users who have access after signing in with their account; a null removes all of them.
        #[serde(default, deserialize_with = "nullable_object", skip_serializing_if = "Option::is_none")]
        sign_in: Option<Option<SetSignIn>>,
        /// All people who have access with a code that is sent to them: email addresses, or `*@DOMAIN`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        guests: Option<BTreeSet<String>>,
        /// Whether visitors also need a known device. It does not change whether they need permission.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        device: Option<bool>,
        /// Whether the web application accepts or requires VPN profiles.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        vpn: Option<VpnAccess>,
        /// Seconds for which people with access can admit their network; null = they can't.
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        admit_seconds: Option<Option<u32>>,
        /// Rules by their number; a null removes the rule. Others stay.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        rules: BTreeMap<u32, Option<String>>,
        /// Whether the resource is exempt from the rules of its organisation.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        skip_org_rules: Option<bool>,
        /// All origins of other sites whose scripts can use the resource.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        origins: Option<Vec<String>>,
        /// For how long a node that is isolated accepts credentials that might have been revoked; null = without a
        /// limit.
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        isolated_grace_seconds: Option<Option<u64>>,
        /// Most requests per minute of one client at one node; null = without a limit.
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        requests_per_minute: Option<Option<u32>>,
        /// Most requests per minute of one client at all nodes together; null = without a limit.
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        cluster_requests_per_minute: Option<Option<u32>>,
    }

    /// Users with access to a resource. Administrators always have it.
    #[derive(Default)]
    SetSignIn {
        /// All members of the organisation.
        #[serde(default)]
        members: bool,
        /// Email addresses of users.
        #[serde(default)]
        users: Vec<String>,
        /// Roles whose users have access.
        #[serde(default)]
        role_ids: Vec<RoleId>,
        /// Whether a second factor is required. If this is missing, `POST` keeps the requirement.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        second_factor: Option<bool>,
    }

    /// Request body of `POST /org/{orgId}/rules/preview`.
    PreviewOrgRules {
        /// All rules that the organisation would have, with their numbers, for example `10 deny country not DE`.
        rules: Vec<String>,
    }

    /// Request body of `PUT /resource/{resourceId}/access-key`.
    CreateAccessKey {
        /// Share link or access token.
        kind: AccessKeyKind,
        /// Its name, for people; `share link` or `access token` by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// For how many seconds it works, 0 = without a limit; by default, 7 days for a link, and no limit for a token.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lifetime_seconds: Option<u64>,
        /// How many browsers can open the link; any number by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        uses: Option<u32>,
        /// Public half, if the client creates its own credentials. After an unknown outcome, it can then repeat the
        /// request with the same ones. Requires `secret`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        access_key_id: Option<String>,
        /// Secret half, if the client creates its own credentials: letters, digits, `-` and `_`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        secret: Option<String>,
    }
}

impl SetAccess {
    /// Returns whether it protects a public resource. One with a client of OpenID Connect has users for its tokens.
    #[must_use]
    pub fn protects(&self, has_oidc_client: bool) -> bool {
        self.pin.iter().chain(&self.password).chain(self.basic.values()).any(Option::is_some)
            || (matches!(self.sign_in, Some(Some(_))) && !has_oidc_client)
            || self.guests.as_ref().is_some_and(|guests| !guests.is_empty())
            || self.vpn.is_some_and(|vpn| vpn != VpnAccess::Off)
            || matches!(self.admit_seconds, Some(Some(_)))
    }
}
