//! DNS servers, queries and location databases, for the tests of the DNS server, of DNS providers and of whole nodes.

pub mod engine;
pub mod mmdb;
