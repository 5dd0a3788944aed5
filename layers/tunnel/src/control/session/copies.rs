//! Connectors with the key of the one that has the tunnels: after a restart, or on a cloned host. Pure.
//!
//! Only the existing tunnels tell them apart. They are dead a second after a connector has ended, or after their pause. If they
//! stay alive, the copy gets another key, and then waits like every second connector.

use pangolin_core::plan::SiteTunnel;

use super::{Action, ConnectorState, FromNode, KnownConfig, Nothing, Register, Session, View, send};

/// After a copy has yielded, the original has this number of ticks to open its tunnels again.
const REOPEN_TICKS: u32 = 3;

impl Session {
    /// Notes whether a connector starts with the key of one that still has a control socket.
    pub(super) fn note_copy(&mut self, view: &View<'_>, site: &SiteTunnel, register: &Register) {
        let is_starting = register.without_tunnels && self.state == ConnectorState::New;
        if is_starting && site.key == self.key() && has_active_socket(view) {
            self.copied_key = site.key;
        }
    }

    /// Whether the connector has the key of another one, which might be running.
    pub(in crate::control) fn has_copied_key(&self) -> bool {
        self.copied_key.is_some() && self.copied_key == self.key()
    }

    /// Whether the connector is a copy of one that is running.
    pub(super) fn has_running_original(&self, view: &View<'_>) -> bool {
        self.has_copied_key() && view.has_tunnel || self.reopen_ticks > 0 && has_active_socket(view)
    }

    /// Closes the tunnels of this connector, because another one uses the same key.
    pub(super) fn yield_tunnels(&mut self, view: &View<'_>, site: &SiteTunnel) -> Vec<Action> {
        (self.state, self.copied_key, self.reopen_ticks) =
            (ConnectorState::Waiting, self.key(), REOPEN_TICKS);
        (self.known_config, self.nodes) = (KnownConfig::Unknown, None);
        let health = self.health.clear(site);
        let mut actions = send(vec![FromNode::Terminate(Nothing {})], site);
        actions.extend(self.wait_for_tunnels(view, site, String::new()));
        actions.extend(health);
        actions
    }
}

fn has_active_socket(view: &View<'_>) -> bool {
    view.connectors.iter().any(|connector| connector.active)
}
