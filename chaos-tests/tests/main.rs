//! Tests of the test bed and of the simulator.

mod clean;
mod network;
mod simulator;
