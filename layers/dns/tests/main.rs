//! Tests of the DNS server with real sockets, and with other servers and resolvers.

mod additional;
mod answers;
mod check;
mod databases;
mod differential;
mod dnsviz;
mod external;
mod hostile;
mod idle;
mod regions;
mod resolver;
mod secondary;
mod server;
mod signed;
mod update;
mod zone;

use pangolin_test_dns::{engine, mmdb};
