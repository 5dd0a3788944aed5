//! Reads the times in options with the clock and the time zone of this host. Requests contain only times in UTC.

use std::{
    fs,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use pangolin_core::{
    InvalidValue, Timestamp,
    values::{
        Moment,
        local_time::{LocalZone, TypedTime},
    },
};

/// The link to the file with the rules of this host's time zone.
const LOCAL_TIME: &str = "/etc/localtime";

/// Returns the time of this host.
#[must_use]
pub fn now() -> Timestamp {
    Timestamp(0) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the zone of this host, if it has a known name.
#[must_use]
pub fn host_zone() -> Option<LocalZone> {
    let variable = std::env::var("TZ").ok().filter(|value| value.trim_start_matches(':') != LOCAL_TIME);
    match (variable, fs::read_link(LOCAL_TIME)) {
        (Some(value), _) if value.is_empty() => Some(LocalZone::UTC),
        (Some(value), _) => zone_at(&value),
        (None, Ok(path)) => zone_at(path.to_str()?),
        (None, Err(_)) if Path::new(LOCAL_TIME).exists() => {
            zone_at(&fs::read_to_string("/etc/timezone").ok()?)
        }
        (None, Err(_)) => Some(LocalZone::UTC),
    }
}

/// Returns the zone for its name, or for the path of its file.
fn zone_at(path: &str) -> Option<LocalZone> {
    let name = path.rsplit_once("zoneinfo/").map_or(path, |(_, name)| name);
    name.trim_start_matches(':').trim_start_matches("posix/").parse().ok()
}

fn zone_for(time: TypedTime) -> Result<LocalZone, InvalidValue> {
    if !time.needs_zone() {
        return Ok(LocalZone::UTC);
    }
    host_zone().ok_or_else(|| {
        InvalidValue::new(
            "can't determine the time zone of this host: set TZ to a name such as Europe/Berlin, or use a form such as \
             2027-01-09T22:00+01:00",
        )
    })
}

/// Parses a time to come. A time of day is the next one, and a duration starts now.
///
/// # Errors
/// It is not a time, or it needs the zone of this host, which is unknown.
pub fn future_time(text: &str) -> Result<Moment, InvalidValue> {
    let time: TypedTime = text.parse()?;
    time.resolve(&zone_for(time)?, now()).map(Moment)
}

/// Like [`future_time`], but also accepts a duration in the form `2h ago`.
///
/// # Errors
/// See [`future_time`].
pub fn future_or_past_time(text: &str) -> Result<Moment, InvalidValue> {
    match text.trim().strip_suffix(" ago") {
        Some(age) if matches!(age.parse::<TypedTime>(), Ok(TypedTime::After(_))) => end_time(age),
        _ => future_time(text),
    }
}

/// Parses the end of a past period. A time of day is today, and a duration is that long ago.
///
/// # Errors
/// See [`future_time`].
pub fn end_time(text: &str) -> Result<Moment, InvalidValue> {
    let time: TypedTime = text.parse()?;
    time.resolve_past(&zone_for(time)?, now()).map(Moment)
}

/// Like [`end_time`], for the start of the period.
///
/// # Errors
/// Also if it is a time of day that has not come yet, which probably means yesterday.
pub fn start_time(text: &str) -> Result<Moment, InvalidValue> {
    let time: TypedTime = text.parse()?;
    start_in(time, &zone_for(time)?, now()).map(Moment)
}

fn start_in(time: TypedTime, zone: &LocalZone, now: Timestamp) -> Result<Timestamp, InvalidValue> {
    let start = time.resolve_past(zone, now)?;
    if start > now && time.is_relative() {
        let today = zone.minute_text(start);
        return Err(InvalidValue::new(format!("'{today}' is in the future: for another day, add its date")));
    }
    Ok(start)
}

/// Converts the point of a restore if it is a local or relative time. The node checks the other forms, such as a log index.
///
/// # Errors
/// See [`start_time`].
pub fn restore_point(text: &str) -> Result<String, InvalidValue> {
    if text.parse::<Moment>().is_ok() || text.parse::<TypedTime>().is_err() {
        return Ok(text.to_owned());
    }
    start_time(text).map(|at| at.to_string())
}

#[test]
fn the_zone_of_a_host_is_a_name_or_a_path() {
    for (text, expected) in [
        ("Europe/Berlin\n", Some("Europe/Berlin")),
        (":Asia/Tokyo", Some("Asia/Tokyo")),
        ("../usr/share/zoneinfo/America/New_York", Some("America/New_York")),
        ("/usr/share/zoneinfo/posix/Europe/Rome", Some("Europe/Rome")),
        ("CET-1CEST,M3.5.0,M10.5.0/3", None),
    ] {
        assert_eq!(zone_at(text).map(|zone| zone.to_string()).as_deref(), expected, "{text}");
    }
}

#[test]
fn a_duration_is_in_the_future_unless_it_is_followed_by_ago() {
    let is_past = |text| future_or_past_time(text).ok().map(|at| at.0 < now());
    assert_eq!(["2h", "2h ago", "2020-01-01 ago"].map(is_past), [Some(false), Some(true), None]);
}

#[test]
fn a_period_does_not_start_later_today() {
    let at = |text: &str| text.parse::<Moment>().expect(text).0;
    let zone: LocalZone = "Asia/Tokyo".parse().expect("a zone");
    let start = |text: &str| start_in(text.parse().expect(text), &zone, at("2027-01-09T01:00:00Z"));
    assert_eq!(start("9:30"), Ok(at("2027-01-09T00:30:00Z")));
    assert!(start("22:00").is_err_and(|error| error.to_string().contains("2027-01-09 22:00")));
}

#[test]
fn only_times_in_other_forms_are_converted_for_a_restore() {
    for text in ["912", "1.912", "2026-11-21T06:49:05+01:00", "nonsense"] {
        assert_eq!(restore_point(text).as_deref(), Ok(text));
    }
    assert_eq!(restore_point("2026-11-21 06:49 +01:00").as_deref(), Ok("2026-11-21T05:49:00.000Z"));
}
