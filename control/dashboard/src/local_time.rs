//! Shows and reads times in the zone of the browser. Its script reports the zone in a cookie. Without one, it is UTC.

use http::HeaderMap;
use jiff::{
    civil,
    tz::{TimeZone, TimeZoneDatabase},
};
use pangolin_core::Timestamp;
use pangolin_web::cookies::{self, ZONE};
use pangolin_wire::Moment;

tokio::task_local! {
    static CURRENT: TimeZone;
}

/// Returns the name of the zone of a request.
pub(super) fn zone_of(headers: &HeaderMap) -> String {
    name_of(&find(cookies::read(headers, ZONE).unwrap_or_default()))
}

fn find(name: &str) -> TimeZone {
    TimeZoneDatabase::bundled().get(name).unwrap_or(TimeZone::UTC)
}

fn name_of(zone: &TimeZone) -> String {
    zone.iana_name().unwrap_or("UTC").to_owned()
}

/// Renders a page in a zone. The other functions use this zone.
pub(super) async fn within<T>(zone: &str, page: impl Future<Output = T>) -> T {
    CURRENT.scope(find(zone), page).await
}

fn current() -> TimeZone {
    CURRENT.try_with(TimeZone::clone).unwrap_or(TimeZone::UTC)
}

/// Returns the name of the zone, such as `Europe/Berlin`.
pub(super) fn zone() -> String {
    name_of(&current())
}

fn local(at: Timestamp) -> civil::DateTime {
    let exact = i64::try_from(at.0).ok().and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok());
    current().to_datetime(exact.unwrap_or(jiff::Timestamp::MAX))
}

/// Formats a time with a pattern of `strftime`.
pub(super) fn format(at: Timestamp, pattern: &str) -> String {
    local(at).strftime(pattern).to_string()
}

/// Returns "14:03" for today, "21 November" for this year, and the whole date otherwise.
pub(super) fn short(at: Timestamp, now: Timestamp) -> String {
    let day = local(at).date();
    let today = local(now).date();
    format(
        at,
        if day == today {
            "%R"
        } else if day.year() == today.year() {
            "%-d %B"
        } else {
            "%-d %B %Y"
        },
    )
}

/// Returns "14:03" for today, and the date with the time otherwise.
pub(super) fn with_minute(at: Timestamp, now: Timestamp) -> String {
    let minute = format(at, "%R");
    if local(at).date() == local(now).date() { minute } else { format!("{minute} on {}", short(at, now)) }
}

/// Returns "Today", "Yesterday", or the date.
pub(super) fn day(at: Timestamp, now: Timestamp) -> String {
    match (local(now).date() - local(at).date()).get_days() {
        0 => "Today".to_owned(),
        1 => "Yesterday".to_owned(),
        _ => short(at, now),
    }
}

/// Returns the start of the day that contains a time.
pub(super) fn midnight(at: Timestamp) -> Timestamp {
    parse("00:00", at).map_or(at, |start| start.0)
}

/// Returns the end of the day that contains a time. Days with a change of daylight saving time don't have 24 hours.
pub(super) fn next_midnight(at: Timestamp) -> Timestamp {
    let tomorrow = local(at).date().tomorrow().ok();
    tomorrow.and_then(|day| parse(&format!("{day} 00:00"), at)).map_or(at, |end| end.0)
}

/// Reads `13:55`, `2026-11-21 13:55`, or a time with its own offset.
pub(super) fn parse(text: &str, now: Timestamp) -> Option<Moment> {
    let text = Some(text.trim().replace(" UTC", "Z")).filter(|text| text.contains(':'))?;
    let text = if text.contains([' ', 'T']) { text } else { format!("{} {text}", format(now, "%F")) };
    let exact = text.parse::<jiff::Timestamp>().or_else(|_| current().to_timestamp(text.parse()?)).ok()?;
    Some(Moment(Timestamp(exact.as_millisecond().try_into().ok()?)))
}

#[test]
fn times_are_shown_and_read_in_the_zone() {
    let at = |text: &str| text.parse::<Moment>().ok();
    let now = at("2026-11-21T23:30:00Z").expect("a time").0;
    CURRENT.sync_scope(find("Europe/Berlin"), || {
        for (text, expected, shown) in [
            ("00:15", "2026-11-21T23:15:00Z", "Today, 00:15"),
            ("2026-11-21 23:59:07", "2026-11-21T22:59:07Z", "Yesterday, 21 November"),
            ("2026-07-01 12:00", "2026-07-01T10:00:00Z", "1 July, 1 July"),
            ("2027-01-09 22:00 UTC", "2027-01-09T22:00:00Z", "9 January 2027, 9 January 2027"),
            ("2026-11-22T09:00:00+09:00", "2026-11-22T00:00:00Z", "Today, 01:00"),
        ] {
            let found = parse(text, now).expect(text);
            assert_eq!(
                (Some(found), &*format!("{}, {}", day(found.0, now), short(found.0, now))),
                (at(expected), shown)
            );
        }
        let long_day = at("2026-10-24T22:30:00Z").expect("a time").0;
        assert_eq!(Some(Moment(next_midnight(long_day))), at("2026-10-25T23:00:00Z"));
        assert_eq!([with_minute(now, now), with_minute(long_day, now)], ["00:30", "00:30 on 25 October"]);
        assert_eq!(["1.912", "1355", "yesterday noon", "25:00"].map(|text| parse(text, now)), [None; 4]);
    });
    assert_eq!(name_of(&find("../etc/passwd")), "UTC");
}
