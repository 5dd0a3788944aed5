//! Failover of Postgres and Valkey: tables of cases, and a simulator around the real agent, tracker and operations.

mod cases;
mod faults;
mod host;
mod leader;
mod random;
mod server;
mod simulation;
mod state;
mod world;
