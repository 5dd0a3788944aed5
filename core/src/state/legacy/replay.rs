//! Passes each retired command to the function for its effect.

use crate::{
    model::{
        Command, Refusal,
        legacy::{
            RetiredAccess, RetiredAccount, RetiredBody, RetiredCertificates, RetiredDns, RetiredIdentity,
            RetiredOidc, RetiredTunnels,
        },
    },
    state::{Applied, ClusterState, order_limits::zones},
    values::feature,
};

impl ClusterState {
    pub(crate) fn replay(&mut self, retired: &RetiredBody, command: &Command) -> Applied {
        match retired {
            RetiredBody::SettingsChanged(settings) => self.change_settings(settings),
            RetiredBody::Catalog(change) => self.change_catalog(change),
            RetiredBody::CatalogReplaced { catalog, parts, .. } => self.replace_catalog(*catalog, *parts),
            RetiredBody::AutopilotChanged(autopilot) => self.change_autopilot(*autopilot),
            RetiredBody::Traffic(change) => self.change_traffic(change),
            RetiredBody::Object(change) => self.change_object(change, command),
            RetiredBody::LimitsSet(set) => self.set_limits(set),
            RetiredBody::Routing(change) => self.change_routing(change),
            RetiredBody::Problems(change) => {
                self.change_problems(change, &[]);
                Ok(None)
            }
        }
    }

    pub(crate) fn replay_access(&mut self, retired: &RetiredAccess) -> Applied {
        match retired {
            RetiredAccess::Set { resource, settings } => self.set_access(*resource, settings.as_deref()),
        }
    }

    pub(crate) fn replay_account(&mut self, retired: &RetiredAccount) -> Applied {
        match retired {
            RetiredAccount::AccessSet { resource, settings, sign_in } => {
                self.set_access_and_sign_in(*resource, settings.as_deref(), sign_in.as_ref())
            }
            RetiredAccount::RulesSet { org, rules } => self.set_sign_in_rules(org, *rules),
        }
    }

    pub(crate) fn replay_identity(&mut self, retired: &RetiredIdentity) -> Applied {
        match retired {
            RetiredIdentity::ProviderSet { id, provider } => self.set_provider(id, provider),
            RetiredIdentity::ProviderRemoved(id) => self.remove_provider(id),
            RetiredIdentity::Confirmed(confirmation) if self.feature_level >= feature::THIRD => {
                self.confirm_person(confirmation, None, None)
            }
            RetiredIdentity::Confirmed(confirmation) => self.confirm_identity(confirmation),
            RetiredIdentity::PasskeyRemoved { user, id } => {
                match self
                    .authentication
                    .sign_in_methods
                    .passkeys
                    .get(id)
                    .is_some_and(|passkey| passkey.user == *user)
                {
                    true => drop(self.authentication.sign_in_methods.passkeys.remove(id)),
                    false => return Err(Refusal::Invalid("there is no such passkey".to_owned())),
                }
                Ok(None)
            }
            RetiredIdentity::AccessSet { resource, settings, sign_in, guests } => {
                self.set_access_and_sign_in(*resource, settings.as_deref(), sign_in.as_ref())?;
                self.set_guests(*resource, guests)
            }
            RetiredIdentity::MailSet(server) => self.set_mail_server(server.as_deref()),
        }
    }

    pub(crate) fn replay_oidc(&mut self, retired: &RetiredOidc) -> Applied {
        match retired {
            RetiredOidc::Refreshed { key, used, next } => self.refresh(key, *used, *next),
        }
    }

    pub(crate) fn replay_certificates(&mut self, retired: &RetiredCertificates) -> Applied {
        match retired {
            RetiredCertificates::IssuersSet(issuers) => self.set_issuers(issuers.clone()),
            RetiredCertificates::IssuerSet { issuer, first, before } => {
                self.set_issuer(issuer, *first, before.as_ref())
            }
            RetiredCertificates::IssuerRemoved(name) => self.remove_issuer(name),
            RetiredCertificates::OrderPlanned { names, generation, directory, replaces } => {
                let domains = zones(self, names);
                self.plan_order(names, *generation, directory, *replaces, &domains)
            }
        }
    }

    pub(crate) fn replay_tunnels(&mut self, retired: &RetiredTunnels) -> Applied {
        match retired {
            RetiredTunnels::CapacitySet { node, capacity } => self.set_capacity(*node, *capacity),
            RetiredTunnels::SiteRegionSet { site, region } => self.set_site_region(*site, region.as_ref()),
            RetiredTunnels::RestrictionLifted { org, host } => self.lift_restriction(org, host),
        }
    }

    pub(crate) fn replay_dns(&mut self, retired: &RetiredDns) -> Applied {
        match retired {
            RetiredDns::RecordAdded { name, ttl, data } => self.add_record(name, *ttl, data),
            RetiredDns::RecordRemoved { name, kind, data } => self.remove_record(name, *kind, data.as_ref()),
            RetiredDns::RecordsImported { zone, replace, sets } => self.import_records(zone, *replace, sets),
            RetiredDns::PolicySet { resource, policy } => self.set_policy(*resource, *policy),
            RetiredDns::RegionSet { network, region } => self.set_region(*network, region.as_ref()),
            RetiredDns::SecondarySet { zone, address, key } => {
                self.set_secondary(zone, *address, key.as_ref())
            }
        }
    }
}
