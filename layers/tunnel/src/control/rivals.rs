//! Detects two connectors that both have the tunnels of a site. Pure.
//!
//! This happens if they have the same key, and the copy started while the tunnels of the original were down. After a
//! reconnect, one connector also has two sockets. So each socket asks its connector: if two continue to respond, there are
//! two connectors.

/// A socket without a connector is closed within two ticks. After this number, the other socket has responded.
const NEWER_TICKS: u32 = 4;
/// The same for a connector that had the tunnels alone. It waits longer, so that it keeps them.
const OLDER_TICKS: u32 = 6;

/// What the socket must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RivalStep {
    Nothing,
    /// Send a ping.
    Ask,
    /// Close the socket, because its connector has not responded.
    Close,
    /// Leave the tunnels to the other connector.
    Yield,
}

/// What a socket with the site's tunnels knows about other such sockets.
#[derive(Debug, Default)]
pub(super) struct Rivals {
    was_alone: bool,
    /// Consecutive ticks with another socket.
    ticks: u32,
    has_responded: bool,
}

impl Rivals {
    /// The connector has sent a frame.
    pub(super) fn note_frame(&mut self) {
        self.has_responded = true;
    }

    /// Called every few seconds. `has_rival` says whether another socket has the tunnels, too.
    pub(super) fn tick(&mut self, has_rival: bool) -> RivalStep {
        let has_responded = std::mem::take(&mut self.has_responded);
        if !has_rival {
            (self.was_alone, self.ticks) = (true, 0);
            return RivalStep::Nothing;
        }
        self.ticks += 1;
        if self.ticks > 1 && !has_responded {
            return RivalStep::Close;
        }
        let limit = if self.was_alone { OLDER_TICKS } else { NEWER_TICKS };
        if self.ticks < limit { RivalStep::Ask } else { RivalStep::Yield }
    }
}

#[cfg(test)]
mod tests {
    use super::{RivalStep::*, *};

    /// The steps for ticks with or without a rival, if the connector always responds.
    fn steps<const N: usize>(has_rival: [bool; N]) -> [RivalStep; N] {
        let mut rivals = Rivals::default();
        has_rival.map(|has_rival| {
            rivals.note_frame();
            rivals.tick(has_rival)
        })
    }

    #[test]
    fn the_newer_of_two_responding_connectors_yields_first() {
        assert_eq!(steps([true; 4]), [Ask, Ask, Ask, Yield]);
        let older = steps([false, true, true, true, true, true, true]);
        assert_eq!(older, [Nothing, Ask, Ask, Ask, Ask, Ask, Yield]);
    }

    #[test]
    fn the_old_socket_of_a_connector_is_closed_before_the_new_one_yields() {
        let mut old = Rivals::default();
        assert_eq!([false, true, true].map(|has_rival| old.tick(has_rival)), [Nothing, Ask, Close]);
        assert_eq!(steps([true, true, true, false, true]), [Ask, Ask, Ask, Nothing, Ask]);
    }
}
