//! Settings for the access of visitors to a resource.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    InvalidSetting, OidcSpec, Secret,
    invalid::{Checked, at_most, in_field, in_range},
};
use crate::{
    model::{
        access::{
            ACCESS_RULE_MAX, ACCESS_RULES_MAX, ADMIT_SECONDS_MAX, BASIC_USER_MAX, BASIC_USERS_MAX,
            GUESTS_MAX, ISOLATED_GRACE, ORIGINS_MAX, RULE_LIMITS_MAX, SIGN_IN_LIST_MAX, VpnAccess, is_guest,
            is_origin,
        },
        rules::{ParsedRule, Rule, RuleError, print_rule, rule_to_store, split_rule},
    },
    values::{RoleId, UserId, cut},
};

/// Who has access to a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessSpec {
    /// Whether everyone has access, unless a rule denies it.
    #[schemars(extend("x-restore" = "stricter"))]
    pub public: bool,
    /// Argon2id hash of a PIN that several people share.
    #[schemars(extend("x-restore" = "stricter"))]
    pub pin: Option<Secret<String>>,
    /// Argon2id hash of a password that several people share.
    #[schemars(extend("x-restore" = "stricter"))]
    pub password: Option<Secret<String>>,
    /// Basic credentials: the Argon2id hash of the password by user name.
    #[schemars(extend("x-restore" = "stricter"))]
    pub basic: BTreeMap<String, Secret<String>>,
    /// Admits administrators, and the members, users and roles that you choose. Otherwise, accounts give no access.
    #[schemars(title = "Admit people with an account", extend("x-restore" = "stricter"))]
    pub sign_in: Option<UsersSpec>,
    /// People who get a code by mail: addresses, or `*@DOMAIN`.
    #[schemars(length(max = GUESTS_MAX), extend("x-restore" = "stricter", "x-option" = "guest"))]
    pub guests: BTreeSet<String>,
    /// Whether visitors also need a known device, unless a rule allows the request.
    #[schemars(extend("x-level" = 3, "x-restore" = "stricter", "x-stricter" = "on"))]
    #[schemars(title = "Require a known device")]
    pub device: bool,
    /// Whether a VPN profile counts as its person at the web application. Private ports always need one.
    #[schemars(title = "VPN profiles", extend("x-level" = 5, "x-restore" = "stricter", "x-label" = "VPN"))]
    pub vpn: VpnAccess,
    /// Seconds for which people with access can admit their whole network, for example for a TV. Null: they can't.
    #[schemars(range(min = 1, max = ADMIT_SECONDS_MAX), extend("x-level" = 5, "x-restore" = "stricter"))]
    #[schemars(title = "People can admit their network for", extend("x-option" = "admit", "x-unit" = "s"))]
    pub admit_seconds: Option<u32>,
    /// Rules with their numbers, for example `10 deny country not DE and path /admin/*`.
    #[schemars(length(max = ACCESS_RULES_MAX), extend("x-restore" = "stricter", "x-option" = "rule"))]
    pub rules: Vec<String>,
    /// Further lists of rules, without numbers. Each is checked on its own, and can only make the result of `rules` stricter.
    /// For the resource of a site, they follow from its restrictions.
    #[schemars(extend("x-level" = 5, "x-restore" = "stricter", "x-writer" = "cluster"))]
    pub rule_limits: Vec<Vec<String>>,
    /// Whether the resource is exempt from the rules of its organisation.
    #[schemars(extend("x-level" = 6, "x-restore" = "stricter", "x-stricter" = "off"))]
    #[schemars(title = "Exempt from the rules of the organisation")]
    pub skip_org_rules: bool,
    /// Origins of other sites whose scripts can use the resource, for example `https://app.example`.
    #[schemars(length(max = ORIGINS_MAX), extend("x-restore" = "stricter", "x-option" = "origin"))]
    pub origins: Vec<String>,
    /// Seconds for which an isolated node accepts credentials that might have been revoked. Null: unlimited.
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "lower"))]
    #[schemars(extend("x-option" = "isolated-grace", "x-unit" = "s"))]
    pub isolated_grace_seconds: Option<u64>,
    /// Maximum number of requests per minute of one client at one node. Null: unlimited.
    #[schemars(range(min = 1), extend("x-restore" = "stricter", "x-stricter" = "lower"))]
    pub requests_per_minute: Option<u32>,
    /// Maximum number of requests per minute of one client at all nodes together. Null: unlimited.
    #[schemars(range(min = 1), extend("x-level" = 3, "x-restore" = "stricter", "x-stricter" = "lower"))]
    pub cluster_requests_per_minute: Option<u32>,
    /// Lets the application sign people in with OpenID Connect. `signIn` decides who gets a token, also if it is public.
    #[schemars(title = "OpenID Connect", extend("x-level" = 6, "x-restore" = "stricter", "x-writer" = "access oidc"))]
    pub oidc: Option<Box<OidcSpec>>,
}

/// Which users have access after signing in. Administrators of the organisation and of the cluster always do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct UsersSpec {
    /// All members of the organisation.
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "off"))]
    pub members: bool,
    /// These users, who can also belong to other organisations.
    #[schemars(extend("x-restore" = "stricter", "x-option" = "user"))]
    pub users: BTreeSet<UserId>,
    /// All users with one of these roles.
    #[schemars(extend("x-restore" = "stricter", "x-option" = "role"))]
    pub roles: BTreeSet<RoleId>,
    /// Whether a second factor is required.
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "on"))]
    pub second_factor: bool,
}

impl Default for AccessSpec {
    /// Nobody has access.
    fn default() -> Self {
        Self {
            public: false,
            pin: None,
            password: None,
            basic: BTreeMap::new(),
            sign_in: None,
            guests: BTreeSet::new(),
            device: false,
            vpn: VpnAccess::Off,
            admit_seconds: None,
            rules: Vec::new(),
            rule_limits: Vec::new(),
            skip_org_rules: false,
            origins: Vec::new(),
            isolated_grace_seconds: Some(ISOLATED_GRACE.as_secs()),
            requests_per_minute: None,
            cluster_requests_per_minute: None,
            oidc: None,
        }
    }
}

impl AccessSpec {
    /// Returns the settings of a resource without access control.
    #[must_use]
    pub fn public() -> Self {
        Self { public: true, ..Self::default() }
    }

    pub(super) fn prepare(&mut self, before: Option<&Self>) -> Checked {
        if before == Some(self) {
            return Ok(());
        }
        self.prepare_people(before)?;
        self.check_private_access()?;
        prepare_rules(&mut self.rules, before.map_or(&[], |before| &before.rules), "rules of the resource")?;
        self.check_rule_limits(before)?;
        at_most("origins", "origins of the resource", self.origins.len(), ORIGINS_MAX)?;
        if let Some(origin) = self.origins.iter().find(|origin| !is_origin(origin)) {
            let reason =
                format!("invalid origin {:?}: use a form such as https://app.example.com", cut(origin, 300));
            return Err(InvalidSetting::new("origins", reason));
        }
        let rate = self.requests_per_minute.unwrap_or(1);
        in_range("requestsPerMinute", "number of requests per minute", rate, 1..=u32::MAX)?;
        let rate = self.cluster_requests_per_minute.unwrap_or(1);
        in_range("clusterRequestsPerMinute", "number of requests per minute", rate, 1..=u32::MAX)
    }

    fn check_private_access(&self) -> Checked {
        if self.public && self.vpn != VpnAccess::Off {
            return Err(InvalidSetting::new(
                "vpn",
                "a public resource needs no VPN profile: protect it, or set vpn to off",
            ));
        }
        if self.admit_seconds.is_some() && (self.public || self.vpn == VpnAccess::Only) {
            let reason = "networks can't be admitted to a resource that is public, or only for the VPN: use one of these settings";
            return Err(InvalidSetting::new("admitSeconds", reason));
        }
        in_range("admitSeconds", "number of seconds", self.admit_seconds.unwrap_or(1), 1..=ADMIT_SECONDS_MAX)
    }

    /// Returns whether the resource has rules, apart from those of its organisation.
    #[must_use]
    pub fn has_rules(&self) -> bool {
        !self.rules.is_empty() || !self.rule_limits.is_empty()
    }

    /// Returns the [`rule_limits`](Self::rule_limits) for a policy.
    ///
    /// # Errors
    /// A rule is invalid.
    pub fn parse_rule_limits(lists: &[Vec<String>]) -> Result<Vec<Vec<Rule>>, RuleError> {
        // With the last rule, a list has a result for every request.
        let parse = |list: &Vec<String>| {
            let texts = list.iter().map(String::as_str).chain(["allow"]).zip(1..);
            texts.map(|(text, number)| Ok(ParsedRule::stored(&format!("{number} {text}"))?.rule)).collect()
        };
        lists.iter().map(parse).collect()
    }

    fn check_rule_limits(&mut self, before: Option<&Self>) -> Checked {
        const FIELD: &str = "ruleLimits";
        self.rule_limits.retain(|list| !list.is_empty());
        at_most(
            FIELD,
            "rules in the rule limits",
            self.rule_limits.iter().flatten().count(),
            RULE_LIMITS_MAX,
        )?;
        let known = before.map(|old| [super::without_numbers(&old.rules), old.rule_limits.concat()].concat());
        let known: BTreeSet<String> = known.into_iter().flatten().collect();
        for (rule, number) in
            self.rule_limits.iter().flatten().zip(1..).filter(|(rule, _)| !known.contains(*rule))
        {
            if rule.len() > ACCESS_RULE_MAX || rule.contains(char::is_control) {
                let reason = format!(
                    "invalid rule {number}: use at most {ACCESS_RULE_MAX} bytes, and no control characters"
                );
                return Err(InvalidSetting::new(FIELD, reason));
            }
            format!("{number} {rule}").parse::<Rule>().map_err(in_field(FIELD))?;
        }
        Ok(())
    }

    fn prepare_people(&mut self, before: Option<&Self>) -> Checked {
        self.guests = self.guests.iter().map(|guest| guest.trim().to_lowercase()).collect();
        if self.public {
            // With OpenID Connect, the users are those who get tokens.
            let has_unused_users = self.sign_in.is_some() && self.oidc.is_none();
            let is_new = |before: &Self| {
                before.guests != self.guests || (self.oidc.is_none() && before.sign_in != self.sign_in)
            };
            if (has_unused_users || !self.guests.is_empty()) && before.is_none_or(is_new) {
                return Err(InvalidSetting::new(
                    "public",
                    "a public resource needs no users or guests: use one of them",
                ));
            }
            self.sign_in.take_if(|_| has_unused_users);
            self.guests.clear();
        }
        let listed = self.sign_in.as_ref().map_or(0, |users| users.users.len() + users.roles.len());
        at_most("signIn", "users and roles with access to the resource", listed, SIGN_IN_LIST_MAX)?;
        at_most("guests", "guests of the resource", self.guests.len(), GUESTS_MAX)?;
        if let Some(guest) = self.guests.iter().find(|guest| !is_guest(guest)) {
            let reason = format!(
                "invalid guest {:?}: use an email address, or *@DOMAIN for everyone there",
                cut(guest, 254)
            );
            return Err(InvalidSetting::new("guests", reason));
        }
        at_most("basic", "users with Basic credentials of the resource", self.basic.len(), BASIC_USERS_MAX)?;
        let is_valid = |user: &str| {
            (1..=BASIC_USER_MAX).contains(&user.len()) && !user.contains(|c: char| c == ':' || c.is_control())
        };
        let Some(user) = self.basic.keys().find(|user| !is_valid(user)) else { return Ok(()) };
        let reason = format!(
            "invalid user name {:?}: use 1 to {BASIC_USER_MAX} bytes without colons and control characters",
            cut(user, BASIC_USER_MAX)
        );
        Err(InvalidSetting::new("basic", reason))
    }
}

/// Replaces new rules with the texts to store, and sorts all by their numbers. `what` names the list in errors.
pub(super) fn prepare_rules(texts: &mut Vec<String>, stored: &[String], what: &str) -> Checked {
    at_most("rules", what, texts.len(), ACCESS_RULES_MAX)?;
    let mut rules = BTreeMap::new();
    for (position, rule) in texts.iter().enumerate() {
        let field = format!("rules[{position}]");
        let invalid = |reason: String| InvalidSetting::new(&field, reason);
        let (number, is_marked, rest) = split_rule(rule).map_err(in_field(&field))?;
        let check_length = |text: &str| match text.len() <= ACCESS_RULE_MAX {
            true => Ok(()),
            false => Err(invalid(format!("rule {number} is longer than {ACCESS_RULE_MAX} bytes, the limit"))),
        };
        check_length(rule)?;
        if rule.contains(char::is_control) {
            return Err(invalid(format!("invalid rule {rule:?}: it contains a control character")));
        }
        // Programs send back what they have read, also rules that an earlier version has accepted.
        let printed = Some((number, rest.to_owned()));
        let text = match stored
            .iter()
            .find(|known| *known == rule || (!is_marked && print_rule(known) == printed))
        {
            Some(known) => known.clone(),
            None => rule_to_store(rule).map_err(in_field(&field))?,
        };
        check_length(&text)?;
        if rules.insert(number, text).is_some() {
            return Err(invalid(format!("there are two rules with the number {number}")));
        }
    }
    *texts = rules.into_values().collect();
    Ok(())
}
