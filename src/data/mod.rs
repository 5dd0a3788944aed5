//! Data outside the log: backups, the operator's Postgres and Valkey, and their failover.

pub mod backup;
pub mod connections;
pub mod durable;
pub mod failover;
