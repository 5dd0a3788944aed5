//! Connects to each database, to find those that this host can't serve.

use std::{collections::BTreeMap, time::Duration};

use pangolin_core::Timestamp;
use pangolin_storage::supervised::{LocalPostgres, OpenError};
use tokio::time::timeout;

use super::{QUERY_TIMEOUT, user};
use crate::{config::PostgresConfig, files};

/// A round starts no connection after this time. The next one continues with the other databases.
const ROUND_MAX: Duration = Duration::from_secs(1);
/// Most closed databases in a report, and most characters of each reason.
const CLOSED_MAX: usize = 20;
const REASON_MAX: usize = 300;

/// The limit -2 marks a database whose deletion was interrupted.
const NAMES: &str =
    "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2";

/// The latest result for each database.
#[derive(Default)]
pub(super) struct Databases(BTreeMap<String, Attempt>);

#[derive(Default)]
struct Attempt {
    at: Timestamp,
    /// Why it does not open.
    refusal: Option<String>,
}

impl Databases {
    /// Tries the databases with the oldest results. An error keeps the earlier ones.
    pub(super) async fn try_next(&mut self, config: &PostgresConfig) -> anyhow::Result<()> {
        let user = user()?;
        let open = async |name: &str| LocalPostgres::open(&config.socket_dir, config.port, &user, name).await;
        let rows = match open("postgres").await {
            Err(OpenError::Closed(_)) => vec![vec!["postgres".to_owned()]],
            opened => opened?.query(NAMES).await.map_err(anyhow::Error::msg)?,
        };
        let known = |name: String| {
            let attempt = self.0.remove(&name).unwrap_or_default();
            (name, attempt)
        };
        self.0 = rows.into_iter().flatten().map(known).collect();
        let (mut due, began): (Vec<_>, _) = (self.0.iter_mut().collect(), files::now());
        due.sort_by_key(|(_, attempt)| attempt.at);
        for (name, attempt) in due.into_iter().take_while(|_| files::now().since(began) < ROUND_MAX) {
            attempt.at = files::now();
            match timeout(QUERY_TIMEOUT, open(name)).await {
                Ok(Ok(_)) => attempt.refusal = None,
                Ok(Err(OpenError::Closed(reason))) => {
                    attempt.refusal = Some(reason.chars().take(REASON_MAX).collect())
                }
                Ok(Err(OpenError::Other(_))) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Returns those that refuse connections. `None` before the first round.
    pub(super) fn closed(&self) -> Option<BTreeMap<String, String>> {
        let closed =
            self.0.iter().filter_map(|(name, attempt)| Some((name.clone(), attempt.refusal.clone()?)));
        (!self.0.is_empty()).then(|| closed.take(CLOSED_MAX).collect())
    }
}
