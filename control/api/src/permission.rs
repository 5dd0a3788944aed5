//! Enforces the permission that an endpoint declares. Handlers only check objects that a body or a query names.

use http::Method;
use pangolin_core::access::principal::Principal;
use pangolin_wire::{
    Code,
    endpoints::{Declaration, Parameter, Permission},
};

use crate::{call::Call, failure::ApiFailure};

/// Rejects a caller who must not call the endpoint.
pub(crate) fn check(call: &Call, declaration: &Declaration) -> Result<(), ApiFailure> {
    match declaration.permission {
        Permission::Public | Permission::AnyKey => Ok(()),
        Permission::Owner if declaration.method == Method::DELETE => {
            call.check_removal(|_| check_owner(call))
        }
        Permission::Owner => check_owner(call),
        Permission::Administrator => call.require_administrator(),
        Permission::AdministratorAfterLookup => check_owner(call).and_then(|()| call.require_administrator()),
        Permission::Operator if matches!(call.principal, Principal::Operator(_)) => Ok(()),
        Permission::Operator => {
            Err(ApiFailure::new(Code::Forbidden, "only operators of a host can publish its services")
                .hint("Run `pangolinctl publish --here` as root on that host."))
        }
    }
}

/// Checks that the object in the first parameter of the path exists, and that the caller has access to it.
fn check_owner(call: &Call) -> Result<(), ApiFailure> {
    let (name, text) = call.parameters.first().map(|(name, text)| (*name, text.as_str())).unwrap_or_default();
    let view = call.view();
    match name {
        "orgId" => view.org(&Parameter::parse(name, text)?).map(drop),
        "roleId" => view.role(Parameter::parse(name, text)?).map(drop),
        "siteId" => view.site(Parameter::parse(name, text)?).map(drop),
        "domainId" => view.domain(Parameter::parse(name, text)?).map(drop),
        "resourceId" => view.resource(Parameter::parse(name, text)?).map(drop),
        "targetId" => view.target(Parameter::parse(name, text)?).map(drop),
        "apiKeyId" => view.api_key(text).map(drop),
        "accessKeyId" => view.access_key(text).map(drop),
        "provisioningKeyId" => view.provisioning_key(text).map(drop),
        "certificateId" => call.certificate_names(Parameter::parse(name, text)?).map(drop),
        "zone" => call.check_zone(&Parameter::parse(name, text)?),
        _ => Err(ApiFailure::internal(format!("can't find the owner of the parameter {name:?}"))),
    }
}
