//! The drop-ins for systemd. The units themselves are in `scripts/packaging/systemd`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use pangolin_core::model::database::Kind;

use super::host::Owner;

const HEADER: &str = "# Written by `pangolin-agent enable`. Put your own settings into another file.\n";

pub(super) fn agent(kind: Kind) -> String {
    format!("pangolin-agent@{}.service", kind.command())
}

pub(super) fn guard(kind: Kind) -> String {
    format!("pangolin-agent-guard@{}.service", kind.command())
}

pub(super) fn drop_in_path(unit: &str) -> PathBuf {
    format!("/etc/systemd/system/{unit}.d/pangolin-agent.conf").into()
}

/// Returns the units of guard, agent and server, each with its drop-in.
pub(super) fn drop_ins(
    kind: Kind,
    server: &str,
    Owner { user, group, .. }: &Owner,
    writable: &[PathBuf],
) -> anyhow::Result<Vec<(String, String)>> {
    let agent = agent(kind);
    let guard = guard(kind);
    let paths = writable.iter().map(|path| quote(path)).collect::<anyhow::Result<Vec<_>>>()?.join(" ");
    let unit = format!("{HEADER}[Unit]\nRequiresMountsFor={paths}\n");
    let service = format!("[Service]\nDynamicUser=no\nUser={user}\nGroup={group}\nReadWritePaths={paths}\n");
    let start_check = match kind {
        Kind::Postgres => "ExecStartPre=/usr/bin/pangolin-agent before-start postgres\n",
        Kind::Valkey => "",
    };
    // With Requires instead of Wants, a restart of the agent would restart the server.
    let of_server = format!(
        "{HEADER}[Unit]\nWants={agent} {guard}\nAfter={agent} {guard}\nStartLimitIntervalSec=0\n\
         [Service]\nRestart=always\nRestartSec=500ms\n{start_check}"
    );
    let of_agent = format!("{unit}Wants={guard}\nAfter={guard}\n{service}");
    Ok(vec![(guard, unit + &service), (agent, of_agent), (server.to_owned(), of_server)])
}

/// Returns a path as a word of a unit file. The server's user controls some paths, so they must not add settings.
fn quote(path: &Path) -> anyhow::Result<String> {
    let is_special = |letter: char| letter.is_control() || "\"\\%".contains(letter);
    let text = path.to_str().filter(|text| text.starts_with('/') && !text.contains(is_special));
    let text = text.with_context(|| {
        format!("invalid path {path:?}: use an absolute one without \", \\, % and control characters")
    })?;
    Ok(format!("\"{text}\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_can_not_add_settings() {
        for (path, expected) in [
            ("/srv/my data", Some("\"/srv/my data\"")),
            ("data", None),
            ("/a\nUser=root", None),
            ("/a\" \"/b", None),
            ("/a\\", None),
            ("/%h", None),
        ] {
            assert_eq!(quote(Path::new(path)).ok().as_deref(), expected, "{path}");
        }
    }
}
