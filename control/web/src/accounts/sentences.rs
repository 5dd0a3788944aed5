//! Translated sentences for the refusals of the cluster, and for invalid values in forms.

use pangolin_core::{
    Refusal,
    model::access::{AccountRefusal, MembershipRefusal},
    values::{NameError, check_title, feature},
};
use pangolin_languages::tr;

/// Returns a refusal as a sentence for a page. Only the reason of an unusual one stays English.
pub(super) fn sentence(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Account(refusal) => account_sentence(refusal),
        Refusal::Limit { limit, .. } => {
            tr!(
                "The limit of {limit} is reached. Remove one that you no longer need, or ask an administrator.",
                limit
            )
        }
        Refusal::Changed(_) | Refusal::StaleRevision { .. } => account_sentence(&AccountRefusal::Changed),
        problem => tr!("Not possible: {problem}.", problem),
    }
}

/// Returns what is wrong with the name of a person, a token or a device, if anything.
pub(super) fn name_problem(name: &str) -> Option<String> {
    Some(match check_title("name", name.trim(), feature::NEWEST).err()? {
        NameError::Empty { .. } => tr!("Enter a name.").to_owned(),
        NameError::TooLong { limit, .. } => {
            tr!("The name is too long: the limit is {limit} characters.", limit)
        }
        NameError::Character { .. } | NameError::Invalid { .. } => {
            tr!("The name contains an invisible character. Type it again, instead of pasting it.").to_owned()
        }
    })
}

/// Returns the translated sentence for a refusal that people meet.
fn account_sentence(refusal: &AccountRefusal) -> String {
    match refusal {
        AccountRefusal::Suspended => tr!("This account is suspended. Ask an administrator.").to_owned(),
        AccountRefusal::Changed | AccountRefusal::NoCredential | AccountRefusal::Membership(MembershipRefusal::Changed) => tr!("This account has changed in the meantime: try again.").to_owned(),
        AccountRefusal::NoLocalCredentials => {
            tr!("This account belongs to an identity provider, and no administrator has allowed other credentials.").to_owned()
        }
        AccountRefusal::NoAddress(provider) => tr!("{provider} has not confirmed an email address of this account.", provider),
        AccountRefusal::OtherDomain { provider, domain } => {
            tr!("People with an address of {domain} can't sign in with {provider}.", domain, provider)
        }
        AccountRefusal::NoAccount(email) => tr!("There is no account for {email}. Ask an administrator.", email),
        AccountRefusal::OtherSubject(provider) => {
            tr!("The account with this address belongs to another person at {provider}: ask an administrator.", provider)
        }
        AccountRefusal::OtherUser(provider) => tr!("This account at {provider} is linked to another user.", provider),
        AccountRefusal::TokenExists(name) => {
            tr!("A token with the name \"{name}\" exists already: remove it, or choose another name.", name)
        }
        AccountRefusal::Unconfirmed => {
            tr!("The account with this address is not confirmed: sign in with its password, or ask an administrator.").to_owned()
        }
        AccountRefusal::Administrator(provider) => tr!(
            "Administrators and viewers are not linked by their address: sign in as before, then link {provider} on your account page.",
            provider
        ),
        AccountRefusal::Membership(MembershipRefusal::NoInvitation) => tr!("This invitation has expired or was withdrawn.").to_owned(),
        AccountRefusal::Membership(MembershipRefusal::Unconfirmed) => {
            tr!("Your address is not confirmed: ask an administrator of the cluster.").to_owned()
        }
        AccountRefusal::Membership(MembershipRefusal::ByProvider) => {
            tr!("Your identity provider decides about this membership: ask its administrator.").to_owned()
        }
    }
}
