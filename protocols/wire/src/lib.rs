//! The REST API: its [`endpoints`], requests, responses and their common envelope. Also contains a small HTTP client.
//!
//! Used by `pangolin-api`, which is the server, by `pangolinctl` and by other clients. Not here: the effect of
//! requests, and access checks (`pangolin-api`).
//!
//! Conventions: JSON in camelCase; `PUT` creates, `POST` updates, `GET` reads, `DELETE` removes. Unknown fields are
//! rejected in requests, but ignored in responses, so that old clients work with new servers.

mod access;
mod access_report;
mod account;
mod address;
mod alerts;
mod backup;
mod bans;
mod block_lists;
mod blueprints;
mod catalog;
mod census;
mod certificate;
mod change_message;
mod changes;
pub mod client;
mod cluster;
mod connectors;
mod control_host;
mod credential;
mod crowdsec;
pub mod csv;
mod databases;
mod deadlines;
mod device;
mod dns;
mod dns_providers;
mod effects;
pub mod endpoints;
mod envelope;
mod events;
mod floating;
mod harms;
mod history;
mod identity;
mod import;
mod journal;
mod json;
mod keyring;
mod known_applications;
pub mod legacy;
pub mod limits;
pub mod local_clock;
mod locations;
mod manifest;
mod members;
mod networks;
mod nodes;
mod oidc;
pub mod operations;
mod org_rules;
mod packages;
mod pages;
pub mod pagination;
mod pangolin;
mod paused;
mod people;
mod port_ranges;
mod problems;
mod publication;
mod requests;
mod resources;
mod rights;
mod routing;
mod served;
mod services;
mod settings;
mod shape;
mod site_status;
mod status_page;
mod summaries;
mod target_certificate;
mod text;
mod traffic;
mod tunnels;
mod unique_keys;
mod usage;
mod vpn;
mod what_if;
mod why;
pub mod yaml;
pub mod zone_text;

pub use access::*;
pub use access_report::*;
pub use account::*;
pub use address::Address;
pub use alerts::*;
pub use backup::*;
pub use bans::*;
pub use block_lists::*;
pub use blueprints::*;
pub use catalog::*;
pub use certificate::*;
pub use change_message::{ChangeMessage, MESSAGE_HEADER, MessageError};
pub use changes::{ChangedField, EventChange, describe_edits, describe_fields, field_label};
pub use client::{Client, ClientError, ClientResponse, ServedReport};
pub use cluster::*;
pub use connectors::*;
pub use control_host::*;
pub use credential::{
    CREDENTIAL_ID_LEN, SECRET_LEN, SECRET_MAX, check_secret, random_bytes, random_id, random_personal_token,
    random_secret,
};
pub use crowdsec::*;
pub use databases::*;
pub use deadlines::*;
pub use device::*;
pub use dns::*;
pub use dns_providers::*;
pub use effects::*;
pub use envelope::{Code, Envelope, Failure, PAGE_MAX, Pagination};
pub use events::{Event, EventPage, EventSubject};
pub use floating::*;
pub use harms::*;
pub use history::*;
pub use identity::*;
pub use import::*;
pub use journal::{ApiWrite, JournalEntry, JournalEvent, JournalLine, JournalPage, SignInRecord, SiteName};
pub use json::read_json;
pub use keyring::*;
pub use known_applications::*;
pub use locations::*;
pub use manifest::*;
pub use members::*;
pub use networks::*;
pub use nodes::*;
pub use oidc::*;
pub use org_rules::*;
pub use packages::*;
pub use pages::*;
pub use pangolin::*;
pub use pangolin_core::values::Moment;
pub use paused::*;
pub use people::*;
pub use port_ranges::*;
pub use problems::*;
pub use publication::*;
pub use requests::*;
pub use resources::*;
pub use rights::*;
pub use routing::*;
pub use served::*;
pub use services::*;
pub use settings::*;
pub use shape::JsonObject;
pub use site_status::*;
pub use status_page::*;
pub use summaries::*;
pub use target_certificate::*;
pub use traffic::*;
pub use tunnels::*;
pub use usage::*;
pub use vpn::*;
pub use what_if::*;
pub use why::{Explanation, Fact, Finding, HistoryRange, PathStep, Step};

/// Prefix of every route.
pub const BASE_PATH: &str = "/api/v1";

/// Prefix below which the same routes behave like Pangolin's integration API.
pub const PANGOLIN_BASE_PATH: &str = "/v1";

/// Largest request body, in bytes. Normal requests are much smaller.
pub const REQUEST_BODY_MAX: usize = 256 * 1024;

/// Response header: the revision of the data, `LINEAGE.INDEX`.
pub const REVISION_HEADER: &str = "pangolin-revision";

/// Request header: the state must have at least this revision. A client that sends the last revision it has received
/// sees its own writes on every node.
pub const MIN_REVISION_HEADER: &str = "pangolin-min-revision";

/// Value of [`MIN_REVISION_HEADER`] for a linearizable read: the state must contain all changes that were acknowledged
/// on any node before this request.
pub const LATEST: &str = "latest";

/// Value of the request header `Prefer`: the node answers from the latest state if it reaches the leader within a second, and
/// from its own state otherwise.
pub const PREFER_LATEST: &str = "latest";

/// Header of requests and responses: the request id, a UUID. A request that is repeated with the same id is executed
/// only once, and gets the first response.
pub const REQUEST_ID_HEADER: &str = "pangolin-request-id";
