//! Finds the connector that runs on this host, for `status` and `doctor` without options.

use std::{
    env,
    fs::File,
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
    let own = user_credentials().filter(|file| file.exists());
    Ok(own.map(|file| vec![("PANGOLIN_CREDENTIALS_FILE".to_owned(), file.display().to_string())]))
}

/// Returns the path where `run` stores credentials for the current user; none without a home directory.
#[must_use]
pub fn user_credentials() -> Option<PathBuf> {
    let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))?;
    Some(state.join("pangolin-connector/credentials"))
}
