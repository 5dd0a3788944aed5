//! Sets the time of the state back, after a wrong clock has moved it ahead.
//!
//! Times from which the cluster measures a delay are corrected. Times that only record the past stay: those of decisions,
//! and the creation times of objects, by which a restore identifies them.

use std::time::Duration;

use imbl::OrdMap;

use super::{ClusterState, retain};
use crate::{
    model::{access::AccessKey, cluster::tunnels::ProvisioningKey},
    values::{TIME_AHEAD_MAX, Timestamp},
};

/// Duration of a time step of TOTP, in milliseconds.
const TOTP_STEP_MS: u64 = 30_000;

/// The period that is undone.
#[derive(Clone, Copy)]
struct Reset {
    /// The right time.
    to: Timestamp,
    /// The first known time of a command after `to`. The time of the state has skipped the period between them.
    first_wrong: Timestamp,
    /// The time of the state.
    from: Timestamp,
}

impl Reset {
    /// Returns whether a credential with this expiry ends. One that has expired in the skipped period stays, because it
    /// is valid at the right time. One that has expired after it might have used up its lifetime.
    fn ends(self, created: Timestamp, until: Option<Timestamp>) -> bool {
        until.is_some_and(|until| created > self.to || (self.first_wrong..=self.from).contains(&until))
    }

    /// The same for a credential without a creation time.
    fn ends_undated(self, until: Timestamp) -> bool {
        until >= self.first_wrong
    }

    /// Corrects the start of a delay, which then starts again.
    fn restart(self, since: &mut Timestamp) {
        *since = (*since).min(self.to);
    }

    /// Corrects the end of a delay, so that the remaining time stays the same.
    fn shift(self, until: &mut Timestamp) {
        if *until >= self.first_wrong {
            *until = *until - self.from.since(self.to);
        }
    }
}

/// Changes the values of a map. Unchanged ones stay shared with earlier states.
fn update<K: Ord + Clone, V: Clone + PartialEq>(map: &mut OrdMap<K, V>, change: impl Fn(&mut V)) {
    for (key, old) in &map.clone() {
        let mut new = old.clone();
        change(&mut new);
        if new != *old {
            map.insert(key.clone(), new);
        }
    }
}

impl ClusterState {
    /// Applies [`Body::TimeReset`](crate::Body::TimeReset).
    pub(super) fn reset_time(&mut self, to: Timestamp) {
        if self.time.since(to) <= TIME_AHEAD_MAX {
            // Sessions have the time of the node that opens them, so one wrong clock is enough for these.
            return retain(&mut self.authentication.accounts.sessions, |_, session| {
                session.created <= to + TIME_AHEAD_MAX
            });
        }
        let reset = Reset { to, first_wrong: self.first_time_after(to), from: self.time };
        self.time = to;
        self.history.requests.limit_times(to);
        self.reset_credentials(reset);
        self.reset_nodes(reset);
        // A deadline that was set with the wrong time keeps its remaining time.
        self.change_pending_deadlines(|deadline| {
            if deadline.since > to {
                reset.shift(&mut deadline.until);
                reset.restart(&mut deadline.since);
            }
        });
        self.reset_keys_and_orders(reset);
        update(&mut self.monitoring.problems.open, |record| {
            record.problem.since = record.problem.since.map(|since| since.min(to));
        });
        for record in self.monitoring.problems.ended.iter_mut() {
            record.problem.since = record.problem.since.map(|since| since.min(to));
            record.ended = record.ended.map(|(revision, at)| (revision, at.min(to)));
        }
    }

    /// Returns the first time after `to` that a command is known to have had.
    fn first_time_after(&self, to: Timestamp) -> Timestamp {
        let decisions = self.history.decisions.all();
        let later = decisions.iter().rev().map(|decision| decision.at).take_while(|at| *at > to);
        let later: Vec<Timestamp> = later.collect();
        // Earlier ones might have been dropped.
        if self.history.decisions.might_have_gap_within(later.len()) {
            return to;
        }
        later.into_iter().chain(self.history.requests.first_time_after(to)).fold(self.time, Timestamp::min)
    }

    fn reset_credentials(&mut self, reset: Reset) {
        retain(&mut self.authentication.accounts.sessions, |_, session| {
            !reset.ends(session.created, Some(session.until))
        });
        retain(&mut self.authentication.accounts.links, |_, link| !reset.ends_undated(link.until));
        retain(&mut self.authentication.grants.tokens, |_, token| !reset.ends(token.created, token.until));
        retain(&mut self.publishing.vpn.profiles, |_, profile| {
            !reset.ends(profile.created, Some(profile.until))
        });
        retain(&mut self.publishing.vpn.admissions, |_, admission| {
            !reset.ends(admission.created, Some(admission.until))
        });
        retain(&mut self.authentication.devices.issued, |_, device| {
            !reset.ends(device.created, Some(device.until))
        });
        retain(&mut self.topology.join_tokens, |_, token| {
            !reset.ends(token.created_at, Some(token.expires_at))
        });
        for keys in [&mut self.publishing.accesses.keys, &mut self.principals.set_aside.access_keys] {
            retain(keys, |_, key: &AccessKey| !reset.ends(key.created, key.until));
        }
        for keys in [
            &mut self.connectivity.tunnels.provisioning_keys,
            &mut self.principals.set_aside.provisioning_keys,
        ] {
            retain(keys, |_, key: &ProvisioningKey| !reset.ends(key.created_at, key.expires_at));
        }
        retain(&mut self.principals.pending_memberships, |_, pending| !reset.ends_undated(pending.until));
        update(&mut self.connectivity.invitations, |list| {
            list.retain(|one| !reset.ends_undated(one.expires_at))
        });
        retain(&mut self.connectivity.invitations, |_, list| !list.is_empty());
        // Also the confirmations of providers for which no session is open yet.
        let open = &self.authentication.accounts.sessions;
        retain(&mut self.authentication.sign_in_methods.sessions, |key, known| {
            open.contains_key(key) || known.since <= reset.to
        });
        update(&mut self.authentication.sign_in_methods.sessions, |session| {
            reset.restart(&mut session.since)
        });
        update(&mut self.authentication.grants.refresh_tokens, |token| reset.restart(&mut token.checked));
        update(&mut self.authentication.oidc.sessions, |session| {
            reset.restart(&mut session.signed_in);
            reset.restart(&mut session.refreshed);
        });
        update(&mut self.authentication.oidc_details, |details| {
            if let Some(previous) = &mut details.previous {
                reset.restart(&mut previous.used);
            }
        });
        update(&mut self.authentication.sign_outs.orgs, |own| reset.restart(&mut own.last));
        update(&mut self.authentication.oidc.logouts, |logout| reset.restart(&mut logout.since));
        self.authentication.oidc.keys.iter_mut().for_each(|key| reset.restart(&mut key.signs_from));
        // The code of the next step is accepted early, so it might have been used.
        let last_step = reset.to.0 / TOTP_STEP_MS + 1;
        update(&mut self.authentication.accounts.credentials, |credentials| {
            if let Some(totp) = &mut credentials.totp {
                totp.last_step = totp.last_step.min(last_step);
            }
        });
    }

    fn reset_nodes(&mut self, reset: Reset) {
        update(&mut self.topology.nodes, |node| {
            // Equal times mean that the node has never been up.
            let was_up = node.verdict_at > node.admitted_at;
            for at in [&mut node.admin_at, &mut node.verdict_at, &mut node.admitted_at, &mut node.level_since]
            {
                reset.restart(at);
            }
            if was_up {
                node.admitted_at = node.admitted_at.min(node.verdict_at - Duration::from_millis(1));
            }
        });
        if let Some(leadership) = &mut self.topology.leadership {
            reset.restart(&mut leadership.since);
        }
        if let Some(upgrade) = &mut self.setup.upgrade {
            reset.restart(&mut upgrade.started_at);
        }
        update(&mut self.connectivity.placements, |placement| reset.restart(&mut placement.since));
        update(&mut self.connectivity.registrations, |connector| reset.restart(&mut connector.since));
    }

    fn reset_keys_and_orders(&mut self, reset: Reset) {
        for kek in self.cluster_keys.keks.active.iter_mut().chain(&mut self.cluster_keys.keks.next) {
            reset.restart(&mut kek.since);
        }
        update(&mut self.name_service.rollovers.zone_keys, |key| reset.restart(&mut key.made_at));
        update(&mut self.name_service.rollovers.parents, |parent| reset.restart(&mut parent.since));
        update(&mut self.tls.issuance.renewals, |renewal| {
            reset.shift(&mut renewal.not_before);
            if let Some(order) = &mut renewal.order {
                reset.restart(&mut order.since);
            }
            if let Some(problem) = &mut renewal.problem {
                reset.restart(&mut problem.at);
            }
        });
        update(&mut self.tls.issuance.held, |hold| reset.shift(&mut hold.until));
        update(&mut self.tls.issuance.spent, |until| reset.shift(until));
    }
}
