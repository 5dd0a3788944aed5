//! Tests of the connector as a library and as a program.

mod cluster;
mod options;
