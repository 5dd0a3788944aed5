//! Certificates from Pebble, the test server of Let's Encrypt (Debian package `pebble`). It validates names through the DNS
//! of the cluster. A proxy between the nodes and Pebble counts requests, and can block or reject them.

#![expect(clippy::print_stdout, reason = "prints skipped tests and measured times")]

mod accounts;
mod alias;
mod delegation;
mod direct;
mod failures;
mod fallback;
mod kills;
mod lab;
mod lifecycle;
mod obstacles;
mod pebble;
mod profiles;
mod provider;
mod proxy;
mod resolver;
mod secondary;
