//! Who could open an application during a period.

mod text;

use pangolin_core::explain::access_report::{Authorship, GrantKind, GrantPeriod};
use pangolin_core::{HostName, ResourceId, Revision};
use serde::{Deserialize, Serialize};

pub use self::text::AccessRow;
use crate::{Moment, shape::response};

response! {
    /// Response to `GET /resource/{resourceId}/access/report`.
    AccessReport {
        /// The application.
        resource_id: ResourceId,
        /// Its name today.
        host: HostName,
        /// Start of the report.
        since: Moment,
        /// Its end.
        until: Moment,
        /// The earliest time for which this node has a log.
        earliest: Moment,
        /// The grants, sorted by holder and time. One of the kind `unknown` is a time for which this node has no log.
        periods: Vec<AccessPeriod>,
        /// The rules and requirements that have refused some requests of these holders.
        limits: Vec<AccessPeriod>,
    }

    /// The time during which a grant was in effect.
    AccessPeriod {
        /// What has let the holder in.
        grant: GrantKind,
        /// The address of a person or a guest, the name of a Basic user, or networks. Null: anyone who has what is necessary. For
        /// organisations, one period without an address stands for all administrators of the cluster.
        who: Option<String>,
        /// The other addresses that this account has had.
        former_addresses: Vec<String>,
        /// The ID of a role, a device, an authority, a link or a token.
        id: Option<String>,
        /// Their name, the text of a rule or a limit, or a port.
        name: Option<String>,
        /// The grant has decided only who gets tokens of OpenID Connect, for example because the application was public.
        only_tokens: bool,
        /// Its start, which can be before that of the report.
        from: Moment,
        /// It was in effect before `from`, where the log that was read begins.
        began_earlier: bool,
        /// The first time without it. Null: it outlasts the report.
        until: Option<Moment>,
        /// The change that has begun it. Null: it is unknown.
        given: Option<AccessChangeAuthor>,
        /// The change that has ended it. Null: it continues, it has expired, or the log has a gap.
        ended: Option<AccessChangeAuthor>,
    }

    /// The change that has begun or ended a grant.
    AccessChangeAuthor {
        /// The person, API key or site that has made it.
        by: String,
        /// Its revision. Null: it is older than the log.
        #[serde(default, with = "crate::cluster::optional_revision")]
        #[schemars(with = "Option<String>")]
        revision: Option<Revision>,
        /// Its message.
        message: Option<String>,
    }
}

impl From<Authorship> for AccessChangeAuthor {
    fn from(Authorship { author, revision, message }: Authorship) -> Self {
        Self { by: author, revision, message }
    }
}

impl From<GrantPeriod> for AccessPeriod {
    fn from(GrantPeriod { grant, former_addresses, from, until, given, ended, .. }: GrantPeriod) -> Self {
        let has_start = given.as_ref().is_some_and(|given| given.revision.is_some());
        Self {
            grant: grant.kind,
            who: grant.who,
            former_addresses,
            id: grant.id,
            name: grant.name,
            only_tokens: grant.is_only_for_tokens,
            from: Moment(from),
            began_earlier: !has_start && grant.kind != GrantKind::Unknown,
            until: until.map(Moment),
            given: given.map(Into::into),
            ended: ended.map(Into::into),
        }
    }
}
