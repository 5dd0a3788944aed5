//! Bodies of the routes that exist for scripts that were written for Pangolin's integration API.

use std::net::Ipv4Addr;

use pangolin_core::{ResourceId, RoleId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    Pagination,
    shape::{request, response},
};

/// What a rule does with the requests that it matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum RuleAction {
    /// Allow them without a sign-in.
    Accept,
    /// Deny them.
    Drop,
    /// Skip the other rules.
    Pass,
}

/// The part of a request that a rule compares with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RuleMatch {
    /// The visitor's network.
    Cidr,
    /// The visitor's address.
    Ip,
    /// The path.
    Path,
    /// The visitor's country.
    Country,
    /// The visitor's country, which must be another one.
    CountryIsNot,
    /// The visitor's autonomous system.
    Asn,
    /// The HTTP method.
    Method,
}

response! {
    /// Response to `GET /org/{orgId}/pick-site-defaults`. Nothing is stored.
    SiteDefaults {
        /// A new value for `newtId`.
        newt_id: String,
        /// A new value for `secret`.
        newt_secret: String,
        /// The value for `address`: always `0.0.0.0`, because the cluster chooses the address.
        client_address: Ipv4Addr,
    }

    /// An access rule.
    ResourceRule {
        /// Id, which stays when the priority changes. A new rule gets its priority, unless another rule has this id.
        rule_id: u32,
        /// The resource.
        resource_id: ResourceId,
        /// What it does; can be none if it is disabled.
        action: Option<RuleAction>,
        /// What it compares; none if Pangolin has no such rule.
        #[serde(rename = "match")]
        kind: Option<RuleMatch>,
        /// The value to compare with, or all conditions if `match` is null.
        value: String,
        /// The lowest number is checked first.
        priority: u32,
        /// Whether it is used.
        enabled: bool,
    }

    /// Response to `GET /resource/{resourceId}/rules`.
    ResourceRuleList {
        /// The rules, by priority.
        rules: Vec<ResourceRule>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// A user whom a resource names.
    ResourceUser {
        /// Id, as text.
        user_id: String,
        /// Email address.
        email: String,
        /// The same as `email`.
        username: String,
    }

    /// Response to `GET /resource/{resourceId}/users`.
    ResourceUserList {
        /// The users, by id.
        users: Vec<ResourceUser>,
    }

    /// Response to `GET /resource/{resourceId}/whitelist`.
    ResourceGuestList {
        /// The guests, by address.
        whitelist: Vec<ResourceGuest>,
    }
}

request! {
    /// Request body of `PUT /resource/{resourceId}/rule`, which needs all fields except `enabled`, and of
    /// `POST /resource/{resourceId}/rule/{ruleId}`, which changes the given ones.
    #[derive(Default)]
    SetResourceRule {
        /// What it does.
        #[serde(default)]
        action: Option<RuleAction>,
        /// What it compares.
        #[serde(default, rename = "match")]
        kind: Option<RuleMatch>,
        /// The value to compare with.
        #[serde(default)]
        value: Option<String>,
        /// The lowest is checked first. Among equal ones, the order is `DROP`, `PASS`, `ACCEPT`.
        #[serde(default)]
        priority: Option<u32>,
        /// Whether it is used.
        #[serde(default)]
        enabled: Option<bool>,
    }

    /// Request body of `POST /resource/{resourceId}/password`.
    SetResourcePassword {
        /// The password; null removes it.
        #[serde(deserialize_with = "Option::deserialize")]
        password: Option<String>,
    }

    /// Request body of `POST /resource/{resourceId}/pincode`.
    SetResourcePin {
        /// The PIN; null removes it.
        #[serde(deserialize_with = "Option::deserialize")]
        pincode: Option<String>,
    }

    /// Request body of `POST /resource/{resourceId}/header-auth`. It replaces all Basic credentials.
    SetResourceBasic {
        /// The user name; null removes the credentials.
        #[serde(deserialize_with = "Option::deserialize")]
        user: Option<String>,
        /// The password; null removes the credentials.
        #[serde(deserialize_with = "Option::deserialize")]
        password: Option<String>,
        /// Whether programs without credentials get a challenge. They always do, so false causes a warning.
        #[serde(default)]
        extended_compatibility: Option<bool>,
    }

    /// Request body of `POST /resource/{resourceId}/roles`.
    SetResourceRoles {
        /// All roles with access, without that of the administrators.
        role_ids: Vec<RoleId>,
    }

    /// Request body that names one role.
    NamedRole {
        /// The role.
        role_id: RoleId,
    }

    /// Request body of `POST /resource/{resourceId}/users`.
    SetResourceUsers {
        /// The IDs of all users with access, as texts.
        user_ids: Vec<String>,
    }

    /// Request body that names one user.
    NamedUser {
        /// The ID of the user, as text.
        user_id: String,
    }

    /// Request body of `POST /resource/{resourceId}/whitelist`.
    SetResourceGuests {
        /// All guests: email addresses, or `*@DOMAIN`.
        emails: Vec<String>,
    }

    /// A guest of a resource.
    ResourceGuest {
        /// An email address, or `*@DOMAIN`.
        email: String,
    }
}
