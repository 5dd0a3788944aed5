//! Connects the plan with DNS, tunnels, the edge, the VPN and Traefik.

pub mod block_lists;
pub mod connectors;
mod control_host;
pub(crate) mod crowdsec;
pub mod floating;
pub mod locations;
pub mod packages;
pub mod reconcile;
pub mod relay;
pub mod served;
mod shared_files;
pub(crate) mod sockets;
pub mod traefik;
pub mod vpn;

pub(crate) use control_host::{ControlHost, ServedFiles};
