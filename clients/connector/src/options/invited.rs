//! The options of `pangolin-connector run`.

use std::path::{Path, PathBuf};

use super::{Arguments, OptionsError};

impl Arguments {
    /// Returns the options for [`Action::Run`](super::Action::Run). `credentials` is the default path of the
    /// credentials file. The key file and the status file are next to it. Without an invitation, the credentials file
    /// must exist.
    ///
    /// # Errors
    /// The text is not an invitation, or there is no path for the credentials.
    pub fn invited(mut self, invitation: &str, credentials: Option<PathBuf>) -> Result<Self, OptionsError> {
        self.action = None;
        if !invitation.is_empty() {
            self.invitation = Some(invitation.parse()?);
        }
        let how = "--credentials-file or PANGOLIN_CREDENTIALS_FILE";
        let missing = OptionsError::Missing { what: "a file for the credentials", how };
        let file = self.site.credentials_file.take().or(credentials).ok_or(missing)?;
        if self.invitation.is_none() && !file.exists() {
            let how = "the text that `pangolinctl site invite SITE` prints";
            return Err(OptionsError::Missing { what: "the invitation", how });
        }
        self.tunnels.key_file.get_or_insert_with(|| with_suffix(&file, "key"));
        self.tunnels.status_file.get_or_insert_with(|| with_suffix(&file, "status"));
        self.site.credentials_file = Some(file);
        Ok(self)
    }
}

/// Appends `.SUFFIX` to the name of a file.
pub(crate) fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(format!(".{suffix}"));
    name.into()
}
