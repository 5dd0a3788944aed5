//! A cluster behind a router, with sites, a visitor and a receiver of alerts on other subnets. It shows what the internet
//! sees of a node that the other nodes still reach. Needs root. All hosts are network namespaces, and no route leads out.
//!
//! ```text
//!  private bridge     public bridge
//!  10.77.1.0/24       203.0.113.0/24              ┌─ 198.51.100.2    NAT ── site `home`    2001:db8:11::2
//!       │             2001:db8:1::/64             ├─ 198.51.100.130  NAT ── site `office`  2001:db8:12::2
//!       ├── n1 (.11) ──┤                          │
//!       ├── n2 (.12) ──┼── router (.1) ───────────┼─ 192.0.2.2       visitor               2001:db8:21::2
//!       └── n3 (.13) ──┘                          └─ 192.0.2.130     receiver              2001:db8:22::2
//! ```
//!
//! Further sites have the addresses 198.18.N.2.
//!
//! [`RoutedBed`] starts the programs in a [`RoutedNetwork`], which has the [`NetworkFault`]s:
//!
//! ```text
//! let options = RoutedOptions { floating: true, ..RoutedOptions::new(Layout::Three) };
//! let bed = RoutedBed::start(&options, |_cluster, _network| Ok(())).await?;
//! let receiver = bed.add_receiver()?;
//! let holder = bed.network.holders(Family::V4.floating_address())?[0];
//! bed.network.inject(NetworkFault::PublicLinkCut(holder))?;
//! bed.visit(Family::V4.floating_address())?;
//! bed.network.repair(NetworkFault::PublicLinkCut(holder))?;
//! ```

mod bed;
mod faults;
mod greeter;
mod network;
mod receiver;
mod visitor;

pub use bed::{Layout, RoutedBed, RoutedOptions, edit_config};
pub use faults::{Blocked, NetworkFault, Port, SiteOutage};
pub use greeter::{GREETER_PORT, Greeter, read_greeting};
pub use network::{Family, RoutedNetwork};
pub use receiver::{Alert, AlertedProblem, Receiver};
pub use visitor::LastingVisitor;
