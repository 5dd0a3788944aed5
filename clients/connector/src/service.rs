//! Finds the connector that runs on this host, for `status` and `doctor` without options.

use std::{
    env,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

/// Settings of the systemd service.
pub const CONFIG_FILE: &str = "/etc/pangolin-connector/connector.toml";
/// File in which the service stores the site's credentials.
pub const CREDENTIALS_FILE: &str = "/var/lib/pangolin-connector/credentials";
/// File in which the service stores its WireGuard key.
pub const KEY_FILE: &str = "/var/lib/pangolin-connector/key";
/// Status file of the service.
pub const STATUS_FILE: &str = "/run/pangolin-connector/status.json";
/// Environment file of the service in version 0.1.
const ENVIRONMENT_FILE: &str = "/etc/pangolin/connector.env";
/// Secret of the service in version 0.1, which systemd passes to it.
const SECRET_FILE: &str = "/etc/pangolin/connector.secret";

/// Returns environment variables with which `status` and `doctor` find the connector on this host: the service, or the
/// connector of the current user. None if there is neither.
///
/// # Errors
/// A file exists, but can't be read.
pub fn environment() -> io::Result<Option<Vec<(String, String)>>> {
    let pair = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    if Path::new(CONFIG_FILE).exists() {
        for file in [CONFIG_FILE, CREDENTIALS_FILE, STATUS_FILE] {
            if File::open(file).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
                return Err(io::Error::other(format!("only root can read {file}: run this with sudo")));
            }
        }
        let files = [
            ("CONFIG_FILE", CONFIG_FILE),
            ("PANGOLIN_CREDENTIALS_FILE", CREDENTIALS_FILE),
            ("PANGOLIN_STATUS_FILE", STATUS_FILE),
        ];
        return Ok(Some(files.map(pair).into()));
    }
    let bytes = match fs::read(ENVIRONMENT_FILE) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let own = user_credentials().filter(|file| file.exists());
            return Ok(
                own.map(|file| vec![("PANGOLIN_CREDENTIALS_FILE".to_owned(), file.display().to_string())])
            );
        }
        Err(error) => return Err(io::Error::new(error.kind(), format!("{ENVIRONMENT_FILE}: {error}"))),
    };
    let mut variables = parse(&String::from_utf8_lossy(&bytes));
    let mut default = |name: &str, value: &str| {
        if variables.iter().all(|(known, _)| known != name) {
            variables.push(pair((name, value)));
        }
    };
    default("PANGOLIN_STATUS_FILE", STATUS_FILE);
    if Path::new(SECRET_FILE).exists() {
        default("NEWT_SECRET_FILE", SECRET_FILE);
    }
    Ok(Some(variables))
}

/// Returns the path where `run` stores credentials for the current user; none without a home directory.
#[must_use]
pub fn user_credentials() -> Option<PathBuf> {
    let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))?;
    Some(state.join("pangolin-connector/credentials"))
}

/// Parses `NAME=VALUE` lines like systemd, but without continuation lines.
fn parse(text: &str) -> Vec<(String, String)> {
    let assignment = |line: &str| {
        let line = line.trim();
        let (name, value) = line.split_once('=').filter(|_| !line.starts_with(['#', ';']))?;
        let value = value.trim();
        let quoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        Some((name.trim().to_owned(), quoted.unwrap_or(value).to_owned()))
    };
    text.trim_start_matches('\u{feff}').lines().filter_map(assignment).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_files_are_parsed_in_common_formats() {
        let text = "\u{feff}# the site\r\nNEWT_ID=a1b2\r\n PANGOLIN_ENDPOINT = \"https://c:8443\"\n\n;X=1\nnonsense\nE=\n";
        let expected = [("NEWT_ID", "a1b2"), ("PANGOLIN_ENDPOINT", "https://c:8443"), ("E", "")];
        assert_eq!(parse(text), expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
}
