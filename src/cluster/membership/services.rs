//! `join --check`: tests the connections to Postgres and Valkey from the joining host.

use futures_util::future::join_all;
use pangolin_core::model::{Connection, ServiceKind};

use super::join::Finding;
use crate::{data::connections::ServiceConfig, node::config::Config};

/// Tests the connections of the cluster, and those in the configuration file.
pub(super) async fn findings(config: &Config, connections: Vec<Connection>) -> Vec<Finding> {
    let postgres = config
        .postgres
        .clone()
        .map(|config| (ServiceKind::Postgres, ServiceConfig::Postgres(Box::new(config))));
    let valkey = config.valkey.clone().map(|config| (ServiceKind::Valkey, ServiceConfig::Valkey(config)));
    let sections = postgres.into_iter().chain(valkey).map(|(kind, config)| async move {
        let problem = config.test_section().await.err().map(|failure| failure.to_string());
        Finding::of(format!("from here to {kind}, section [{}]", kind.name()), problem)
    });
    let (stored, sections) =
        tokio::join!(join_all(connections.into_iter().map(without_password)), join_all(sections));
    stored.into_iter().chain(sections).collect()
}

/// Tests a connection until the server asks for the password, which the host gets only when it joins. This includes
/// firewalls, the certificate, and `pg_hba.conf`.
async fn without_password(Connection { kind, url, roots, .. }: Connection) -> Finding {
    let problem = match ServiceConfig::new(kind, &url, None, &roots) {
        Ok(config) => config
            .test()
            .await
            .err()
            .filter(|failure| !failure.needs_password)
            .map(|failure| failure.to_string()),
        Err(error) => Some(error.to_string()),
    };
    Finding::of(format!("from here to {kind}, {}", url.escape_debug()), problem)
}
