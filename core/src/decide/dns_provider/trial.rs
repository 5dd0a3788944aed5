//! What `connect` concludes from its trial of a provider on a scratch name.

use serde::{Deserialize, Serialize};

use crate::{
    model::{DnsApi, WebhookChanges},
    state::Connection,
    values::HostName,
};

/// The first label of the scratch name. It has no underscore, because some servers refuse addresses at such names.
pub const SCRATCH_LABEL: &str = "pangolin-connect-test";

/// What a provider did with two addresses and a text at a scratch name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// Whether it can fail over.
    pub result: TrialResult,
    /// Whether it has accepted a TXT record, but does not return it.
    pub drops_texts: bool,
    /// The scratch name, if it might still have records.
    pub leftover: Option<HostName>,
}

/// See [`Trial`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialResult {
    /// It has changed the addresses correctly, with these requests. Only webhooks differ in them.
    Works(WebhookChanges),
    /// It can't keep or change several addresses, for this reason.
    Fails(String),
    /// The trial says nothing about the zone, for this reason.
    Unknown(String),
}

impl Trial {
    /// Returns a trial that has written nothing.
    #[must_use]
    pub fn skipped(reason: String) -> Self {
        Self { result: TrialResult::Unknown(reason), drops_texts: false, leftover: None }
    }
}

impl Connection<'_> {
    /// Returns why a trial prevents this connection. Only a new connection that would need a failover is refused.
    #[must_use]
    pub fn trial_refusal<'t>(&self, trial: &'t Trial) -> Option<&'t str> {
        let TrialResult::Fails(reason) = &trial.result else { return None };
        let needs_failover = self.data_nodes().count() > 1 && self.state.published_floating().is_empty();
        let is_first = self.state.dns_provider(self.zone).is_none();
        (self.spec.provider == DnsApi::Webhook && is_first && needs_failover).then_some(reason)
    }

    /// Returns the value of `webhookChanges` after a trial.
    #[must_use]
    pub fn webhook_changes_after(&self, trial: &Trial) -> Option<WebhookChanges> {
        let found = match trial.result {
            TrialResult::Works(changes) => Some(changes),
            TrialResult::Fails(_) => Some(WebhookChanges::Neither),
            TrialResult::Unknown(_) => {
                let known =
                    self.state.dns_provider(self.zone).filter(|known| known.spec.url == self.spec.url);
                known.and_then(|known| known.spec.webhook_changes)
            }
        };
        found.filter(|_| self.spec.provider == DnsApi::Webhook)
    }

    /// Returns the warnings about a trial.
    #[must_use]
    pub fn trial_warnings(&self, trial: &Trial) -> Vec<String> {
        let mut warnings = Vec::from_iter(match &trial.result {
            TrialResult::Works(_) if self.spec.provider != DnsApi::Webhook => None,
            TrialResult::Works(changes) if !changes.has_values() => Some(
                "the webhook program can only update whole sets. If it deletes the old values first, names have no address for a \
                 moment at each failover"
                    .to_owned(),
            ),
            TrialResult::Works(_) => None,
            TrialResult::Fails(reason) => Some(format!("the provider can't fail over: {reason}")),
            TrialResult::Unknown(reason) => Some(format!(
                "the failover was not tried: {reason}. To check it, drain a node, and look at the records"
            )),
        });
        warnings.extend(trial.drops_texts.then(|| {
            "the provider does not store TXT records, so there are no wildcard certificates, and no marker stops another cluster"
                .to_owned()
        }));
        warnings.extend(
            trial
                .leftover
                .iter()
                .map(|name| format!("{name} might still have records: delete them at the provider")),
        );
        warnings
    }

    /// Returns what an operator should know about the webhook of this connection.
    #[must_use]
    pub fn webhook_warning(&self) -> Option<String> {
        let finding = match self.spec.webhook_changes {
            None if self.spec.provider == DnsApi::Webhook => {
                "was not tried, so a failover might fail, or leave names without an address"
            }
            Some(WebhookChanges::Neither) => {
                "could not fail over in its last trial, so check the records when a node fails"
            }
            _ => return None,
        };
        Some(format!("the webhook of {} {finding}", self.zone))
    }
}
