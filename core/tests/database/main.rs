//! Failover of Postgres and Valkey: tables of cases, and a simulator around the real agent, tracker and operations.

mod cases;
#[allow(dead_code, reason = "each test file uses only a part of the sample data")]
#[path = "../facts/mod.rs"]
mod facts;
mod faults;
mod host;
mod leader;
mod random;
mod server;
mod simulation;
mod state;
mod world;
