//! The text with which a host joins the cluster: a join token, and the addresses of nodes.

use std::{net::SocketAddr, str::FromStr};

use pangolin_core::{
    ClusterState,
    model::record::{AdminState, Node, NodeRole},
};
use pangolin_peer::join::JoinTokenText;
use zeroize::Zeroizing;

use super::MembershipError;

/// Prefix of every join token.
const BEGIN: &str = "pgl";
/// Most parts of a token that a terminal or a mail program has split into lines.
const PARTS_MAX: usize = 64;

/// The output of `token create`.
#[derive(Debug)]
pub struct Invitation {
    /// The token.
    pub token: JoinTokenText,
    /// Addresses of nodes that accept requests.
    pub nodes: Vec<SocketAddr>,
}

impl Invitation {
    /// The text. Contains only nodes that can admit a host: no witnesses, and no leaving nodes.
    #[must_use]
    pub fn to_text(token: &JoinTokenText, state: &ClusterState) -> String {
        let opens = |node: &&Node| node.spec.role == NodeRole::Data && node.admin != AdminState::Leaving;
        let nodes = state.nodes().values().filter(opens);
        let addresses: Vec<String> = nodes.map(|node| node.spec.peer_address.to_string()).collect();
        format!("{token}@{}", addresses.join(","))
    }
}

impl Invitation {
    /// Parses a text without spaces.
    fn exact(text: &str) -> Result<Self, MembershipError> {
        let bad = |reason: String| MembershipError::Token(reason);
        let (token, nodes) = text.split_once('@').ok_or_else(|| {
            bad("it has no @ADDRESS part: paste the whole string that `token create` printed".into())
        })?;
        let token = token.parse().map_err(|error| bad(format!("{error}")))?;
        let nodes = nodes
            .split(',')
            .map(|address| {
                address.parse().map_err(|_| bad(format!("{address:?} is not an address with a port")))
            })
            .collect::<Result<_, _>>()?;
        Ok(Self { token, nodes })
    }

    /// Whether the next line might continue this text.
    #[must_use]
    pub fn is_cut_off(text: &str) -> bool {
        let text = text.trim_end();
        let has_end = text.contains('@') && text.ends_with(|last: char| last.is_ascii_digit());
        text.contains(BEGIN) && !has_end
    }
}

impl FromStr for Invitation {
    type Err = MembershipError;

    /// Finds a token in pasted text, which can contain spaces, line breaks and other text.
    fn from_str(text: &str) -> Result<Self, MembershipError> {
        let text = text.find(BEGIN).map_or(text, |at| &text[at..]);
        let mut joined = Zeroizing::new(String::new());
        let mut found = None;
        let mut problem = None;
        for part in text.split_whitespace().take(PARTS_MAX) {
            joined.push_str(part.trim_matches(['"', '\'', '`']));
            match Self::exact(&joined) {
                Ok(invitation) => found = Some(invitation),
                // The error is about the token, not about the text after it.
                Err(error) if problem.is_none() && joined.contains('@') => problem = Some(error),
                Err(_) => {}
            }
        }
        match (found, problem) {
            (Some(invitation), _) => Ok(invitation),
            (None, Some(problem)) => Err(problem),
            (None, None) => Self::exact(&joined),
        }
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{
        Actor, Body, Cause, Command, Fence, NodeId, Timestamp, TokenId,
        model::{
            NodeAdmitted,
            record::{Digest, JoinToken},
        },
        samples,
    };

    use super::*;

    /// A cluster of two data nodes and a witness.
    fn state() -> ClusterState {
        let mut bodies = vec![Body::ClusterCreated(Box::new(samples::cluster_created("lab.example")))];
        for (last, role) in [(9, NodeRole::Data), (10, NodeRole::Witness)] {
            let token = TokenId([last; 8]);
            bodies.push(Body::TokenCreated(Box::new(JoinToken {
                id: token,
                secret: samples::sealed(),
                role,
                expires_at: Timestamp(10),
                replaces: None,
                created_at: Timestamp(1),
                used: None,
            })));
            let csr = Digest([last; 32]);
            bodies.push(Body::NodeAdmitted(Box::new(NodeAdmitted {
                token,
                csr,
                spec: samples::node_spec(last),
            })));
        }
        let mut state = ClusterState::default();
        for (body, index) in bodies.into_iter().zip(1..) {
            let cause = Cause::new(Actor::Node(NodeId(1)), "test");
            state.apply(index, &Command { request: None, at: Timestamp(1), cause, fence: Fence::None, body });
        }
        assert_eq!(state.nodes().len(), 3);
        state
    }

    fn invitation() -> (JoinTokenText, String) {
        let token = JoinTokenText::generate(Digest([1; 32])).expect("a token");
        let text = Invitation::to_text(&token, &state());
        (token, text)
    }

    #[test]
    fn an_invitation_can_be_parsed_with_spaces_around_it() {
        let (token, text) = invitation();
        assert!(text.ends_with("@192.0.2.1:7420,192.0.2.9:7420"), "{text}");
        let read: Invitation = format!("  {text}\n").parse().expect("an invitation");
        assert_eq!(read.token, token);
        assert_eq!(read.nodes.len(), 2);
        let secret = base64::Engine::encode(&base64::prelude::BASE64_URL_SAFE_NO_PAD, &token.secret[..]);
        assert!(text.contains(&secret), "the secret is in the text");
        assert!(!format!("{read:?}").contains(&secret), "the debug form does not contain the secret");
    }

    #[test]
    fn an_incomplete_invitation_is_explained() {
        let (_, text) = invitation();
        let (token, addresses) = text.split_once('@').expect("two parts");
        for (wrong, reason) in [
            (String::new(), "@ADDRESS"),
            (token.to_owned(), "@ADDRESS"),
            (format!("{}@{addresses}", &token[..token.len() - 1]), "join token"),
            (format!("{token}@192.0.2.1"), "192.0.2.1"),
            (format!("{text},"), "not an address"),
            (format!("{token}@"), "not an address"),
        ] {
            let error = wrong.parse::<Invitation>().expect_err("refused").to_string();
            assert!(error.contains(reason), "{wrong:?}: {error}");
        }
    }

    #[test]
    fn an_invitation_is_found_in_pasted_text() {
        let (token, text) = invitation();
        let broken: String = text.chars().enumerate().fold(String::new(), |text, (at, letter)| {
            let end = if at % 60 == 59 { "\n  " } else { "" };
            format!("{text}{letter}{end}")
        });
        for pasted in [
            format!("{text}\r\nGood until 2026-12-31 12:00:00Z, once. On the new host: pangolinctl join"),
            format!("sudo pangolinctl join {text}\nsudo pangolinctl join {text}"),
            format!("\"{text}\""),
            broken.clone(),
            format!("{broken}\n7 more lines"),
            text.replace('@', "@ ").replace(',', ",\n"),
        ] {
            let read: Invitation = pasted.parse().unwrap_or_else(|error| panic!("{pasted:?}: {error}"));
            assert_eq!(read.token, token, "{pasted:?}");
            assert_eq!(read.nodes.len(), 2, "{pasted:?}");
        }
        let (cut, rest) = text.split_at(60);
        for (typed, more) in [(cut, true), (&text, false), ("hello", false), ("", false), (rest, false)] {
            assert_eq!(Invitation::is_cut_off(&format!("{typed}\n")), more, "{typed:?}");
        }
    }
}
