//! Which configuration a connector has applied. Pure.
//!
//! After each change, the node sends a request behind the messages of the change. The connector responds when it has applied
//! everything before the request. So neither side needs to know whether a version has changed anything.

/// Whether the connector of a site has applied a configuration. The best result is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Confirmation {
    /// It has.
    Confirmed,
    /// It has not responded yet.
    Pending,
    /// It never responds: a Newt, or a version before 0.6.
    Unsupported,
    /// Its socket was reset.
    Disconnected,
}

/// The requests and responses on one control socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Confirmations {
    /// From the connector's registration.
    pub(super) is_supported: bool,
    /// Whether the socket was reset, and only waits for its replacement.
    pub(super) is_reset: bool,
    /// The version of the request without a response.
    requested: Option<u64>,
    confirmed: Option<u64>,
}

impl Confirmations {
    /// Returns whether to send a request for the current version now. There is at most one at a time.
    pub(super) fn request(&mut self, version: u64) -> bool {
        let is_due = self.is_supported && self.requested.is_none() && self.confirmed != Some(version);
        if is_due {
            self.requested = Some(version);
        }
        is_due
    }

    /// Records a response. Returns false if there was no request.
    pub(super) fn confirm(&mut self) -> bool {
        let Some(version) = self.requested.take() else { return false };
        self.confirmed = Some(version);
        true
    }

    /// Returns whether the connector has applied this version or a later one.
    pub(super) fn of(&self, version: u64) -> Confirmation {
        match self.confirmed {
            _ if !self.is_supported => Confirmation::Unsupported,
            Some(confirmed) if confirmed >= version => Confirmation::Confirmed,
            _ if self.is_reset => Confirmation::Disconnected,
            _ => Confirmation::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_confirms_only_the_version_of_its_request() {
        let mut confirmations = Confirmations { is_supported: true, ..Confirmations::default() };
        assert!(!confirmations.confirm(), "without a request");
        assert!(confirmations.request(5));
        assert!(!confirmations.request(6), "one at a time");
        assert_eq!(confirmations.of(5), Confirmation::Pending);
        assert!(confirmations.confirm());
        assert_eq!(confirmations.of(5), Confirmation::Confirmed);
        assert_eq!(confirmations.of(6), Confirmation::Pending);
        assert!(!confirmations.request(5), "nothing has changed");
        assert!(confirmations.request(6));
        confirmations.is_reset = true;
        assert_eq!(confirmations.of(6), Confirmation::Disconnected, "no change waits for it");
    }

    #[test]
    fn a_newt_gets_no_requests() {
        let mut confirmations = Confirmations::default();
        assert!(!confirmations.request(5));
        assert_eq!(confirmations.of(5), Confirmation::Unsupported);
    }
}
