//! What the nodes do together: membership, the tasks of the leader, operations of operators, and the live state.

pub mod admin;
pub mod bus;
pub mod leader;
pub mod membership;
