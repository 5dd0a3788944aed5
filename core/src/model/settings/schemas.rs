//! JSON Schemas of IDs and names.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::values::{
    CertificateId, DnsName, DomainId, Epoch, HOST_NAME_MAX, HostName, NodeId, ResourceId, RoleId, SLUG_MAX,
    SiteId, Slug, TargetId, Timestamp, TokenId, UserId,
};

macro_rules! schemas {
    ($($type:ty => $schema:tt;)*) => {$(
        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    )*};
}

// `x-reference` names the kind of object to which an ID refers.
schemas! {
    NodeId => { "type": "integer", "minimum": 0, "x-reference": "node" };
    SiteId => { "type": "integer", "minimum": 0, "x-reference": "site" };
    UserId => { "type": "integer", "minimum": 0, "x-reference": "user" };
    RoleId => { "type": "integer", "minimum": 0, "x-reference": "role" };
    DomainId => { "type": "integer", "minimum": 0, "x-reference": "domain" };
    ResourceId => { "type": "integer", "minimum": 0, "x-reference": "resource" };
    TargetId => { "type": "integer", "minimum": 0, "x-reference": "target" };
    CertificateId => { "type": "integer", "minimum": 0 };
    TokenId => { "type": "string", "pattern": "^[0-9a-fA-F]{16}$" };
    Epoch => { "type": "integer", "minimum": 0 };
    Timestamp => { "type": "integer", "minimum": 0 };
    Slug => { "type": "string", "pattern": "^[a-z0-9]([a-z0-9-]*[a-z0-9])?$", "maxLength": SLUG_MAX };
    HostName => { "type": "string", "minLength": 1, "maxLength": HOST_NAME_MAX + 1 };
    DnsName => { "type": "string", "minLength": 1 };
}
