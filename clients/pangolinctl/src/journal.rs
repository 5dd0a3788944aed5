//! `pangolinctl journal`.

use std::time::Duration;

use clap::Args;
use pangolin_wire::{
    JournalLine, JournalPage, PAGE_MAX,
    endpoints::{GetJournal, JournalQuery},
};

use crate::{
    events::{compact, pause},
    failure::Failure,
    print,
    session::Session,
};

/// Pause between two requests with `--follow`.
const FOLLOW_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct Journal {
    /// Show this number of the newest entries
    #[arg(long, short = 'n', default_value_t = 50, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=PAGE_MAX as i64))]
    limit: u16,
    /// Continue to print new entries until you press Ctrl-C
    #[arg(long, short)]
    follow: bool,
}

pub(crate) async fn run(session: &Session, args: &Journal) -> Result<(), Failure> {
    let answer =
        session.query(GetJournal, &JournalQuery { limit: Some(args.limit.into()), after: None }).await?;
    if !args.follow {
        return session.show(&answer, |page: JournalPage| {
            page.entries.iter().map(human).collect::<Vec<_>>().join("\n")
        });
    }
    let mut page: JournalPage = session.parse(&answer)?;
    let mut last = None;
    let mut is_reported = false;
    loop {
        for entry in &page.entries {
            print::line(&if session.is_json() { compact(entry)? } else { human(entry) })?;
            last = Some(entry.serial);
        }
        tokio::time::sleep(FOLLOW_PAUSE).await;
        page.entries.clear();
        match session.query(GetJournal, &JournalQuery { limit: Some(PAGE_MAX as u64), after: last }).await {
            Ok(answer) => (page, is_reported) = (session.parse(&answer)?, false),
            // After a restart, the node sends the entries since the last one.
            Err(failure) => pause(&failure, &mut is_reported).await,
        }
    }
}

fn human(entry: &JournalLine) -> String {
    let why = entry.why.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
    format!("{}  {}{why}", print::moment(entry.at), entry.what)
}

#[cfg(test)]
mod tests {
    use pangolin_core::Timestamp;
    use pangolin_wire::Moment;
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_line_contains_time_event_and_reason() {
        let mut line = JournalLine {
            serial: 1,
            at: Moment(Timestamp(1_795_243_745_123)),
            revision: None,
            what: "node n2 (id 2) is down".to_owned(),
            why: Some("no node reaches it".to_owned()),
            event: Value::Null,
        };
        assert_eq!(human(&line), "2026-11-21 06:49:05Z  node n2 (id 2) is down (no node reaches it)");
        line.why = None;
        assert_eq!(human(&line), "2026-11-21 06:49:05Z  node n2 (id 2) is down");
    }
}
