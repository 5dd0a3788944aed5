//! Tests of the control channel and of the tunnels, with real sockets.

mod control;
mod tunnels;
