//! The invariants that every run is checked for, one file each. An invariant is a pure function of a
//! [`History`]. Its result can also be unknown.

pub mod acknowledged_write;
pub mod bounded_use;
pub mod coverage;
pub mod dead_node_gone;
pub mod dns_agrees;
pub mod dns_fresh;
pub mod dns_serves;
pub mod epoch_grows;
pub mod in_order;
pub mod last_write;
pub mod linearizable;
pub mod needs_no_service;
pub mod one_home;
pub mod one_leader;
pub mod problems;
pub mod serves_again;
pub mod serves_through;
pub mod sessions;
pub mod stale_fence;
pub mod state_hash;
mod wgl;
pub mod what_if_agrees;

use crate::{history::History, verdict::Finding};

/// A condition that must always hold.
pub struct Invariant {
    /// Name in reports and in [`Header::expects`](crate::history::Header::expects).
    pub name: &'static str,
    /// The condition, for reports.
    pub description: &'static str,
    /// Checks the condition.
    pub check: fn(&History) -> Finding,
}

/// All invariants.
pub const ALL: &[Invariant] = &[
    Invariant {
        name: "linearizable",
        description: "each key behaves like a single register: every operation takes effect at one time between its request and its \
                       response",
        check: linearizable::check,
    },
    Invariant {
        name: "acknowledged-write-survives",
        description: "a read that starts after an acknowledged write returns this value or a later one",
        check: acknowledged_write::check,
    },
    Invariant { name: "one-leader", description: "a term has at most one leader", check: one_leader::check },
    Invariant {
        name: "state-hash",
        description: "nodes that have applied the same log have exactly the same state",
        check: state_hash::check,
    },
    Invariant {
        name: "sessions",
        description: "a client never reads older data than before, and reads its own writes, on every node",
        check: sessions::check,
    },
    Invariant {
        name: "epoch-grows",
        description: "the epoch of a placement never decreases",
        check: epoch_grows::check,
    },
    Invariant { name: "one-home", description: "a site has one home per epoch", check: one_home::check },
    Invariant {
        name: "stale-fence",
        description: "no decision is applied with a fence that is older than an applied one",
        check: stale_fence::check,
    },
    Invariant {
        name: "dns-fresh",
        description: "the DNS answers of a node are at most one second older than its state, and never newer",
        check: dns_fresh::check,
    },
    Invariant {
        name: "dns-agrees",
        description: "nodes with the same serial return the same answers",
        check: dns_agrees::check,
    },
    Invariant {
        name: "dns-serves",
        description: "a query for an existing name never gets SERVFAIL, NXDOMAIN or REFUSED",
        check: dns_serves::check,
    },
    Invariant {
        name: "dead-node-gone",
        description: "DNS no longer contains a failed node after a few seconds",
        check: dead_node_gone::check,
    },
    Invariant {
        name: "serves-again",
        description: "after the faults, reads and writes work again within a few seconds",
        check: serves_again::check,
    },
    Invariant {
        name: "serves-through",
        description: "a node without a fault always serves visitors",
        check: serves_through::check,
    },
    last_write::STAYS,
    last_write::NOT_REPEATED,
    last_write::NOT_OVERTAKEN,
    Invariant {
        name: "needs-no-service",
        description: "no request of a visitor fails while Postgres or Valkey is killed or stopped",
        check: needs_no_service::check,
    },
    Invariant {
        name: "problem-shown",
        description: "every node that responds lists the problem of a fault within 15 s; harmless faults cause no lasting one",
        check: problems::check_shown,
    },
    Invariant {
        name: "problem-gone",
        description: "no node lists a problem after 15 s without a fault",
        check: problems::check_gone,
    },
    Invariant {
        name: "what-if-agrees",
        description: "after the loss of a node, exactly the names from `what-if` are down, and changes stop only as forecast",
        check: what_if_agrees::check,
    },
    Invariant {
        name: "in-order",
        description: "no node panics, exits without a reason, or starts with an incomplete log",
        check: in_order::check,
    },
    Invariant {
        name: "bounded-use",
        description: "memory and open files of a node stay within limits",
        check: bounded_use::check,
    },
    Invariant {
        name: "coverage",
        description: "the planned faults have happened under load",
        check: coverage::check,
    },
];
