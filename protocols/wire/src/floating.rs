//! Floating addresses.

use std::net::IpAddr;

use pangolin_core::NodeId;
use serde::{Deserialize, Serialize};

use crate::{
    Moment,
    shape::{request, response},
};

response! {
    /// An address for visitors that one node holds at a time.
    FloatingAddress {
        /// The address.
        address: IpAddr,
        /// `link`, `hetzner` or `command`.
        driver: String,
        /// `testing`, `active`, `moving`, `failed`, `paused` or `leaving`. DNS uses it after its test, unless it is paused or leaving.
        state: String,
        /// The node to which it is assigned.
        node_id: Option<NodeId>,
        /// The name of that node.
        node: Option<String>,
        /// Grows with each assignment.
        epoch: u64,
        /// The time of the last assignment.
        since: Moment,
        /// If it is leaving: the time at which it stops working.
        ends_at: Option<Moment>,
        /// Why it has failed, and why nodes in service can't hold it.
        problems: Vec<String>,
    }

    /// Response to `GET /floating-addresses`.
    FloatingAddressList {
        /// All addresses.
        addresses: Vec<FloatingAddress>,
    }
}

request! {
    /// Request body of `PUT /floating-address/{address}`.
    AddFloatingAddress {
        /// `link`: the nodes share a network. `hetzner`: a Floating IP of Hetzner Cloud. `command`: the program in
        /// `floating.command` of each node moves it.
        driver: String,
        /// For `hetzner`: an API token that can write.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<String>,
        /// For `hetzner`: the address of the API, if it is not the usual one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        url: Option<String>,
    }

    /// Request body of `POST /floating-address/{address}/move`.
    MoveFloatingAddress {
        /// The new holder.
        node_id: NodeId,
    }
}
