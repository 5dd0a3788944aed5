//! Converts the fields of a target that begin with `hc`.

use super::{Converted, Difference, Row};
use crate::{
    model::{HealthRequest, TargetSpec, record::Method},
    values::typed::target_address,
};

/// Replaces the health check of a target. Only its intervals and threshold stay if the row lacks them.
///
/// # Errors
/// A value is invalid.
pub fn convert_check(row: &Row, target: &mut TargetSpec) -> Converted {
    let mut check = target.health_check.take().unwrap_or_default();
    let mut request = HealthRequest::default();
    target.health_request = request.clone();
    if !row.is_set("hcEnabled") {
        return Ok(Vec::new());
    }
    for (field, setting) in [
        ("hcInterval", &mut check.interval),
        ("hcTimeout", &mut check.timeout),
        ("hcUnhealthyThreshold", &mut check.unhealthy_threshold),
    ] {
        *setting = number(row, field)?.unwrap_or(*setting);
    }
    let host = row.text("hcHostname").map(target_address).transpose();
    let host = host.map_err(|error| Difference::new("hcHostname", error.to_string()))?;
    request.host = host.filter(|host| !host.eq_ignore_ascii_case(&target.ip));
    request.port = number(row, "hcPort")?.filter(|port| *port != target.port);
    let is_http = match row.text("hcMode") {
        None | Some("http") => true,
        Some("tcp") => false,
        Some(_) => return Err(Difference::new("hcMode", "use http or tcp")),
    };
    check.path = None;
    // Another request than the intended one could make a working target unhealthy.
    if is_http && !row.is_set("hcHeaders") {
        check.path =
            Some(format!("/{}", row.id("hcPath").trim().trim_start_matches('/').replace(' ', "%20")));
        let tls = row.text("hcScheme").map(|scheme| scheme.eq_ignore_ascii_case("https"));
        request.tls = tls.filter(|tls| *tls != (target.method == Method::Https));
        request.method = row.text("hcMethod").map(str::to_uppercase).filter(|method| method != "GET");
        // Earlier versions have taken 200 for any success.
        request.status = number(row, "hcStatus")?.filter(|status| *status != 200);
    }
    let differs = |field, usual: u32| row.number(field).is_some_and(|number| number != i64::from(usual));
    let follows = is_http && !matches!(request.status, Some(300..400));
    let has_name =
        row.text("hcTlsServerName").is_some_and(|name| Some(name) != target.tls_server_name.as_deref());
    let ignored = [
        ("hcHeaders", is_http && check.path.is_none(), "the check only opens a connection"),
        ("hcUnhealthyInterval", differs("hcUnhealthyInterval", check.interval), "checks have one interval"),
        (
            "hcHealthyThreshold",
            differs("hcHealthyThreshold", 1),
            "one successful check makes a target healthy",
        ),
        (
            "hcFollowRedirects",
            follows && row.flag("hcFollowRedirects") == Some(false),
            "checks follow redirects",
        ),
        ("hcTlsServerName", has_name, "checks use the server name of the target"),
    ];
    (target.health_check, target.health_request) = (Some(check), request);
    Ok(ignored
        .into_iter()
        .filter(|(_, applies, _)| *applies)
        .map(|(field, _, text)| Difference::new(field, text))
        .collect())
}

/// Returns a number, unless it is missing or 0.
fn number<T: TryFrom<i64>>(row: &Row, field: &'static str) -> Result<Option<T>, Difference> {
    let read = || row.number(field).and_then(|number| T::try_from(number).ok());
    row.is_set(field)
        .then(|| read().ok_or_else(|| Difference::new(field, "this is not a valid number here")))
        .transpose()
}
