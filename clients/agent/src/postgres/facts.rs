//! The properties of Postgres, and what is wrong with its configuration.

use std::{fs, os::unix::fs::MetadataExt as _, sync::Arc, time::Duration};

use pangolin_core::{
    decide::database::report::{Facts, Finding},
    values::list_in_words,
};
use tokio::time::{sleep, timeout};

use super::{
    connect, data,
    databases::{self, Databases},
    settings, value,
};
use crate::{config::PostgresConfig, files, host::Host};

/// Time between checks before `adopt` or after a failure, and otherwise.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(10);
/// The size of a database with many tables takes a while.
const TIMEOUT: Duration = Duration::from_secs(60);
const VERSION_MIN: u32 = 15;

const FACTS: &str = "
    SELECT split_part(current_setting('server_version'), ' ', 1), (SELECT system_identifier FROM pg_control_system()),
        pg_is_in_recovery(), current_setting('data_directory'),
        EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relpersistence <> 't') OR EXISTS (SELECT FROM pg_authid WHERE oid >= 16384);
    SELECT datname FROM pg_database WHERE datname NOT IN ('postgres', 'template0', 'template1') ORDER BY 1 LIMIT 10";

const OTHER_SLOTS: &str = "SELECT slot_name FROM pg_replication_slots WHERE slot_name !~ '^pangolin_[0-9]+$' AND NOT temporary ORDER BY 1 LIMIT 10";

/// Lines of `pg_hba.conf` that would let a client of any host in, because the agent connects from 127.0.0.1.
const WITHOUT_PASSWORD: &str = "
    SELECT line_number FROM pg_hba_file_rules WHERE type LIKE 'host%' AND auth_method IN ('trust', 'ident') AND CASE
        WHEN netmask IS NULL THEN address IN ('all', 'samehost', 'samenet') OR address ILIKE 'localhost%'
        WHEN address NOT LIKE '%:%' THEN ('127.0.0.1'::inet & netmask::inet) = (address::inet & netmask::inet)
    END";

/// [`WITHOUT_PASSWORD`] shows the file, not the rules in use. Its time has only whole seconds.
const NOT_RELOADED: &str =
    "SELECT '' WHERE (pg_stat_file(current_setting('hba_file'))).modification > pg_conf_load_time()";

/// A query that returns a row for each fault, whether it is blocking, the text, and the remedy. `{}` is the value in the row.
const CHECKS: [(&str, bool, &str, &str); 10] = [
    (
        WITHOUT_PASSWORD,
        true,
        "line {} of pg_hba.conf accepts clients on 127.0.0.1 without a password, so the agent passes no clients on",
        "Use scram-sha-256 there, and reload Postgres.",
    ),
    (
        "SELECT '' WHERE NOT EXISTS (SELECT FROM pg_hba_file_rules WHERE type = 'local' AND 'replication' = ANY (database)
            AND user_name && ARRAY['all', current_user::text] AND auth_method IN ('peer', 'trust'))",
        true,
        "pg_hba.conf allows no local replication",
        "Add the line \"local replication all peer\", and reload Postgres.",
    ),
    (
        "SELECT '' WHERE current_setting('listen_addresses') !~ '(^|,) *(\\*|localhost|127\\.0\\.0\\.1|0\\.0\\.0\\.0) *(,|$)'",
        true,
        "Postgres does not listen on 127.0.0.1",
        "Add localhost to listen_addresses, and restart Postgres.",
    ),
    (
        "SELECT name || ' is ' || setting FROM pg_settings WHERE (name = 'wal_level' AND setting = 'minimal')
            OR (name IN ('fsync', 'full_page_writes') AND setting = 'off')
            OR (name IN ('max_wal_senders', 'max_replication_slots') AND setting ~ '^[0-4]$')",
        true,
        "{}, but replication needs the default or more",
        "Remove this setting, and restart Postgres.",
    ),
    (
        "SELECT spcname FROM pg_tablespace WHERE oid >= 16384 LIMIT 3",
        true,
        "the tablespace {} is outside of the data directory, so it can't be moved aside",
        "Move its tables to pg_default, and drop it.",
    ),
    (
        "SELECT setting FROM pg_settings WHERE name = 'synchronous_standby_names' AND setting !~ '^$|pangolin_'",
        true,
        "commits wait for other standbys ({})",
        "Remove synchronous_standby_names. If another program does failovers, stop it first.",
    ),
    (
        "SELECT datname FROM pg_database WHERE datallowconn AND datcollversion <> pg_database_collation_actual_version(oid) LIMIT 3",
        true,
        "this host sorts text differently than the one that created the database {}, which can corrupt indexes",
        "Use the same version of the operating system on all hosts. After an upgrade of all, run REINDEX and ALTER DATABASE \
         ... REFRESH COLLATION VERSION.",
    ),
    (
        "SELECT '' WHERE CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END",
        true,
        "the replay of changes is paused",
        "If you have raised a limit such as max_connections, restart Postgres on this host. Otherwise, run SELECT \
         pg_wal_replay_resume().",
    ),
    (
        "SELECT setting FROM pg_file_settings WHERE name = 'synchronous_commit' AND applied
            AND lower(setting) NOT IN ('on', 'true', 'yes', '1', 'remote_apply')
         UNION SELECT split_part(it, '=', 2) || ' for a role or a database' FROM pg_db_role_setting, unnest(setconfig) it
            WHERE it ~* '^synchronous_commit=(off|false|no|0|local)$'",
        false,
        "synchronous_commit is {}, so a failover can lose acknowledged commits",
        "Remove this setting, and use it only for transactions that you can lose.",
    ),
    (
        "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' LIMIT 3",
        false,
        "the logical slot {} does not survive a failover",
        "After a failover, create the slot again, and synchronise its subscriber.",
    ),
];

/// Keeps the facts in the report up to date.
pub(crate) async fn follow(host: Arc<Host>, config: PostgresConfig) {
    let mut size = 0;
    let mut measured = None;
    let mut databases = Databases::default();
    loop {
        let was_open = host.read(|state| state.report.facts.is_some() && !state.needs_password);
        let read = timeout(TIMEOUT, read(&config, size, was_open)).await;
        let found = read.ok().and_then(Result::ok);
        let kept = data::kept(&config);
        let is_due = found.is_some() && measured.is_none_or(|at| files::now().since(at) >= TIMEOUT);
        let is_settled = host.update(|state| {
            state.report.kept = kept;
            let Some((facts, needs_password)) = found else { return false };
            let is_settled =
                state.agent.saved.data.is_some() && facts.findings.iter().all(|it| !it.is_blocking);
            (state.report.facts, state.needs_password) =
                (Some(Facts { needs: databases.needs(), ..facts }), needs_password);
            is_settled
        });
        // Separately, because clients wait for the other facts.
        // The supervision reports why Postgres does not respond.
        let _ = timeout(TIMEOUT, databases.try_next(&config)).await;
        host.update(|state| {
            state.report.closed = databases.closed();
            state.report.facts.iter_mut().for_each(|facts| facts.needs = databases.needs());
        });
        if is_due {
            let measuring = async {
                let sum = connect(&config)
                    .await
                    .ok()?
                    .query("SELECT sum(pg_database_size(oid)) FROM pg_database")
                    .await;
                value(&sum.ok()?, 0, 0).parse().ok()
            };
            (size, measured) =
                (timeout(TIMEOUT, measuring).await.ok().flatten().unwrap_or(size), Some(files::now()));
            host.update(|state| state.report.facts.iter_mut().for_each(|facts| facts.size = size));
        }
        sleep(if is_settled { INTERVAL } else { SHORT_INTERVAL }).await;
    }
}

/// Returns the facts, and whether clients need a password. `was_open`: they needed none at the last check.
async fn read(config: &PostgresConfig, size: u64, was_open: bool) -> anyhow::Result<(Facts, bool)> {
    let connection = connect(config).await?;
    let query = async |statement: &str| connection.query(statement).await.map_err(anyhow::Error::msg);
    let rows = query(FACTS).await?;
    let databases: Vec<String> = rows.iter().skip(1).map(|row| row[0].clone()).collect();
    let contents = match databases.as_slice() {
        _ if value(&rows, 0, 2) == "t" => Some("the data of a standby".to_owned()),
        [] => (value(&rows, 0, 4) == "t").then(|| "roles or tables".to_owned()),
        [only] => Some(format!("the database {only}")),
        several => Some(format!("the databases {}", list_in_words(several))),
    };
    let mut facts = Facts {
        version: value(&rows, 0, 0).to_owned(),
        identity: value(&rows, 0, 1).to_owned(),
        password_check: 0,
        contents,
        size,
        free: files::space(&config.data_dir).0,
        needs: [].into(),
        offers: databases::offers(&connection).await,
        other_slots: query(OTHER_SLOTS).await?.concat(),
        findings: check_directories(config, value(&rows, 0, 3)).into_iter().collect(),
    };
    let mut add = |is_blocking, text: String, remedy: &str| {
        facts.findings.push(Finding { is_blocking, text, remedy: remedy.to_owned() })
    };
    if value(&rows, 0, 0).split(|c: char| !c.is_ascii_digit()).next().and_then(|major| major.parse().ok())
        < Some(VERSION_MIN)
    {
        add(true, format!("Postgres is older than version {VERSION_MIN}"), "Upgrade it.");
        return Ok((facts, false));
    }
    let mut needs_password = true;
    for (statement, is_blocking, text, remedy) in CHECKS {
        for row in query(statement).await?.iter().take(3) {
            needs_password &= statement != WITHOUT_PASSWORD;
            add(is_blocking, text.replace("{}", &row[0]), remedy);
        }
    }
    if was_open && needs_password && !query(NOT_RELOADED).await?.is_empty() {
        add(true, "Postgres has not read the changed pg_hba.conf".to_owned(), "Reload it.");
        needs_password = false;
    }
    let names: Vec<String> = settings::names().map(|name| format!("'{name}'")).collect();
    let overridden = format!(
        "SELECT DISTINCT name, sourcefile FROM pg_file_settings WHERE name IN ({}) AND (sourcefile LIKE '%/postgresql.auto.conf'
            OR seqno > (SELECT max(seqno) FROM pg_file_settings WHERE sourcefile LIKE '%/zz-pangolin.conf'))",
        names.join(", ")
    );
    for row in query(&overridden).await? {
        let remedy = match row[1].ends_with("/postgresql.auto.conf") {
            true => format!("Run: ALTER SYSTEM RESET {}", row[0]),
            false => "Remove it there, and reload Postgres.".to_owned(),
        };
        add(true, format!("{} in {} overrides the agent's setting", row[0], row[1]), &remedy);
    }
    Ok((facts, needs_password))
}

/// Checks that the agent can move the data aside. `used` is the directory that the server reports.
fn check_directories(config: &PostgresConfig, used: &str) -> Option<Finding> {
    let data_dir = &config.data_dir;
    let shown = config.data_dir.display();
    let parent = data_dir.parent().unwrap_or(data_dir);
    let device = |path| fs::metadata(path).map(|found| found.dev()).ok();
    let is_writable = |path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    let (text, remedy) = if fs::canonicalize(used).ok().as_ref() != Some(data_dir) {
        (
            format!("Postgres uses {used}, but the agent expects {shown}"),
            "As root, run pangolin-agent enable postgres again.",
        )
    } else if device(data_dir.as_path()) != device(parent) || !is_writable(parent) {
        (
            format!("{shown} is a mount point, or the agent can't write to {}", parent.display()),
            "Keep the data in a subdirectory of a directory that belongs to the user of Postgres.",
        )
    } else if data_dir.join("pg_wal").is_symlink() {
        (
            format!("{shown}/pg_wal is a link, so it can't be moved aside"),
            "Move the log into the data directory.",
        )
    } else if config.config_file.starts_with(data_dir) || !is_writable(config.include_dir.as_path()) {
        (
            format!(
                "the configuration is in the data directory, or the agent can't write to {}",
                config.include_dir.display()
            ),
            "Keep the configuration in /etc/postgresql, as Debian does.",
        )
    } else {
        return None;
    };
    Some(Finding { is_blocking: true, text, remedy: remedy.to_owned() })
}
