//! Tests of the edge with real sockets, clients and targets.

mod abuse;
mod access;
mod balancing;
mod compression;
mod connection_auth;
mod devices;
mod failover;
mod fetch;
mod http2;
mod http3;
mod http3_client;
mod http_rules;
mod lab;
mod lifecycle;
mod maintenance;
mod networks;
mod open_requests;
mod pauses;
mod personal_tokens;
mod ports;
mod probes;
mod proxying;
mod routing;
mod tls;
mod untidy;
mod uploads;
