//! The texts of all mails to visitors and members, in the language of the current scope.
//!
//! An organisation can have mails sent to any address. So these mails contain its ID and host names, but no text that it can choose freely,
//! such as its display name or that of an application.

use crate::tr;

/// The subject and the text of a mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailText {
    /// The subject.
    pub subject: String,
    /// The body, as plain text.
    pub text: String,
}

/// Who has invited a person.
#[derive(Clone, Copy, Debug)]
pub enum Inviter<'a> {
    /// An administrator of the cluster.
    Administrator {
        /// The name of the administrator. `None`: a command on a node, or a key.
        sender: Option<&'a str>,
        /// The name of the invited person.
        recipient: &'a str,
    },
    /// An organisation.
    Organisation {
        /// Its ID.
        org: &'a str,
        /// The email address of the person who has acted for it.
        sender: Option<&'a str>,
    },
}

impl Inviter<'_> {
    /// Returns the start of an invitation to the cluster at `address`.
    fn opening(self, address: &str) -> String {
        match self {
            Self::Administrator { sender, recipient } => {
                let invitation = match sender {
                    Some(sender) => {
                        tr!("{sender} has invited you to the applications at {address}", sender, address)
                    }
                    None => tr!("An administrator has invited you to the applications at {address}", address),
                };
                format!("{}\n\n{invitation}", tr!("Hello {name},", name = recipient))
            }
            Self::Organisation { org, sender } => {
                let invitation = tr!(
                    "The organisation {org} has invited you to its applications at {address}",
                    org,
                    address
                );
                match sender {
                    Some(email) => format!("{invitation}\n{}", tr!("The sender is {email}.", email)),
                    None => invitation,
                }
            }
        }
    }
}

/// Invites a person without a password to the cluster at `address`. The `link` works until `time`.
#[must_use]
pub fn invitation(inviter: Inviter<'_>, address: &str, link: &str, time: &str) -> MailText {
    let request = tr!("To choose a password, open this link by {time}:", time);
    let text = format!("{}\n{request}\n\n{link}\n", inviter.opening(address));
    MailText { subject: tr!("Your invitation").to_owned(), text }
}

/// Invites a person with an account to an organisation. The person decides on the account `page`.
#[must_use]
pub fn membership(inviter: Inviter<'_>, address: &str, page: &str) -> MailText {
    let request = tr!("To accept or decline, sign in at:");
    let text = format!("{}\n{request}\n\n{page}\n", inviter.opening(address));
    MailText { subject: tr!("Your invitation").to_owned(), text }
}

/// Sends the link for a new password.
#[must_use]
pub fn new_password(name: &str, address: &str) -> MailText {
    about_password(&tr!(
        "Hello {name},\n\nto choose a new password, open this link within an hour:\n\n{address}",
        name,
        address
    ))
}

/// Refers a person who has asked for a new password to their invitation, which works until `time`.
#[must_use]
pub fn invitation_reminder(name: &str, time: &str) -> MailText {
    about_password(&tr!(
        "Hello {name},\n\nto choose a new password, open the link that an administrator has given you. It is valid until \
         {time}. If you don't have it, ask an administrator for a new one.",
        name,
        time,
    ))
}

fn about_password(advice: &str) -> MailText {
    let end = tr!("If you did not ask for it, ignore this message. Your password stays the same.");
    MailText { subject: tr!("Your new password").to_owned(), text: format!("{advice}\n\n{end}\n") }
}

/// Sends the link that confirms an email address.
#[must_use]
pub fn address_confirmation(address: &str) -> MailText {
    let text = tr!(
        "Hello,\n\nto confirm your address, open this link within an hour, in the browser in which you are signed in:\n\n\
         {address}\n\nIf you did not ask for it, ignore this message.\n",
        address,
    );
    MailText { subject: tr!("Confirm your address").to_owned(), text }
}

/// Sends a guest the code for the application at `host`.
#[must_use]
pub fn guest_code(host: &str, code: &str) -> MailText {
    let text = tr!(
        "Your code for {host}:\n\n{code}\n\nEnter it within 10 minutes, in the browser that has asked for it. If that was \
         not you, ignore this message.\n",
        host,
        code,
    );
    MailText { subject: tr!("Your code for {host}", host), text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{made_up, with_language};

    #[test]
    fn every_text_is_translated_and_values_stay_text() {
        let value = "{name} <b>";
        let inviters = [
            Inviter::Administrator { sender: None, recipient: value },
            Inviter::Administrator { sender: Some(value), recipient: value },
            Inviter::Organisation { org: value, sender: None },
            Inviter::Organisation { org: value, sender: Some(value) },
        ];
        let mails = with_language(Some(made_up::language()), || {
            let mut mails = vec![
                new_password(value, value),
                invitation_reminder(value, value),
                address_confirmation(value),
                guest_code(value, value),
            ];
            for inviter in inviters {
                mails.extend([invitation(inviter, value, value, value), membership(inviter, value, value)]);
            }
            mails
        });
        for MailText { subject, text } in mails {
            assert!(text.contains(value), "{text}");
            assert_eq!(
                made_up::first_word(&format!("{subject} {text}").replace(value, "")),
                None,
                "{subject}: {text}"
            );
        }
    }
}
