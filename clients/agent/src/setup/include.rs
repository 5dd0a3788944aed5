//! The line in the configuration of Valkey that includes the agent's file. Call these functions as the server's user.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::Context as _;

use super::host;
use crate::config::ValkeyConfig;

/// Creates the agent's file if it is missing, and includes it in the last line.
pub(super) fn add(config: &ValkeyConfig) -> anyhow::Result<()> {
    // The server does not start if an included file is missing.
    if !config.include_file.exists() {
        host::replace(&config.include_file, b"", 0o640)?;
    }
    edit(config, true)
}

/// Removes the line, and then the file, unless they keep a former replica read-only.
pub(super) fn remove(config: &ValkeyConfig) -> anyhow::Result<()> {
    if fs::read_to_string(&config.include_file).is_ok_and(|text| text.contains("replicaof")) {
        let file = config.include_file.display();
        crate::print_line(&format!("The server stays read-only. To end this, empty {file}, and restart it."));
        return Ok(());
    }
    edit(config, false)?;
    crate::files::remove(&config.include_file)
}

fn edit(config: &ValkeyConfig, is_included: bool) -> anyhow::Result<()> {
    let failure = || format!("cannot read {}", config.config_file.display());
    let path = fs::canonicalize(&config.config_file).with_context(failure)?;
    let old = fs::read(&path).with_context(failure)?;
    let new = edited(&old, &config.include_file.to_string_lossy(), is_included);
    if new == old {
        return Ok(());
    }
    host::replace(&path, &new, fs::metadata(&path)?.permissions().mode() & 0o777)
}

/// Returns the text without lines that include `file`, or with one at its end. All other bytes remain.
fn edited(text: &[u8], file: &str, is_included: bool) -> Vec<u8> {
    let is_ours = |line: &[u8]| {
        let line = String::from_utf8_lossy(line);
        line.trim().strip_prefix("include").is_some_and(|rest| rest.trim().trim_matches(['"', '\'']) == file)
    };
    let others = text.split_inclusive(|byte| *byte == b'\n').filter(|line| !is_ours(line));
    let mut new: Vec<u8> = others.flatten().copied().collect();
    if is_included {
        if new.last().is_some_and(|byte| *byte != b'\n') {
            new.push(b'\n');
        }
        new.extend(format!("include \"{file}\"\n").bytes());
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_included_once_and_last() {
        let cases: [(&[u8], &[u8]); 5] = [
            (b"", b""),
            (b"port 1", b"port 1\n"),
            (b"# gr\xfcn\r\ninclude \"/a\"\n", b"# gr\xfcn\r\n"),
            (b" include  /a\r\nport 1\n", b"port 1\n"),
            (b"# include /a\ninclude /ab\n", b"# include /a\ninclude /ab\n"),
        ];
        for (text, others) in cases {
            let added = edited(text, "/a", true);
            assert_eq!(added, [others, b"include \"/a\"\n"].concat());
            assert_eq!(edited(&added, "/a", false), others);
        }
    }
}
