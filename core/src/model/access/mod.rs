//! Stored accounts, credentials and access methods, and the commands that change them.

mod account;
mod device;
mod identity;
mod imported;
mod limits;
mod membership;
mod people;
mod stored;
mod vpn;

pub use self::{
    account::*, device::*, identity::*, imported::*, limits::*, membership::*, people::*, stored::*, vpn::*,
};
