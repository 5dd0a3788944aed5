//! Time windows: days and hours in the local time of a zone.

use std::fmt;

use jiff::{
    civil::{Time, Weekday},
    tz::{TimeZone, TimeZoneDatabase},
};

use crate::values::Timestamp;

/// The end of a day, in minutes after its start.
const END_OF_DAY: i16 = 24 * 60;

/// Days and hours in a time zone. A window that does not end after it begins continues on the next day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeWindow {
    /// From Monday to Sunday.
    days: [bool; 7],
    /// Minutes after the start of the day.
    from: i16,
    until: i16,
    zone: TimeZone,
}

/// A time window is invalid. At feature level 2, these texts get into the state, so they must not change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what} {value:?}: use {example}")]
pub struct WindowError {
    what: &'static str,
    value: String,
    example: &'static str,
}

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

impl std::str::FromStr for TimeWindow {
    type Err = WindowError;

    /// Parses `DAYS FROM-UNTIL ZONE`, such as `mon-fri 08:00-18:00 Europe/Berlin`.
    fn from_str(text: &str) -> Result<Self, WindowError> {
        let error = |what, value: &str, example| WindowError { what, value: value.to_owned(), example };
        let words: Vec<&str> = text.split_whitespace().collect();
        let [days, hours, zone] = words[..] else {
            return Err(error(
                "time window",
                text,
                "DAYS FROM-UNTIL ZONE, like mon-fri 08:00-18:00 Europe/Berlin",
            ));
        };
        let hour = |text: &str| Time::strptime("%H:%M", text).ok().map(minutes);
        let end = |text: &str| if text == "24:00" { Some(END_OF_DAY) } else { hour(text) };
        let hours = hours.split_once('-').and_then(|(from, until)| Some((hour(from)?, end(until)?)));
        let (from, until) = hours.ok_or_else(|| error("hours", words[1], "FROM-UNTIL, like 08:00-18:00"))?;
        Ok(Self {
            days: read_days(days)
                .ok_or_else(|| error("days", days, "daily, a day like mon, or a range like mon-fri"))?,
            from,
            until,
            // The bundled database gives the same result on every node.
            zone: TimeZoneDatabase::bundled()
                .get(zone)
                .map_err(|_| error("time zone", zone, "a name like Europe/Berlin, or UTC"))?,
        })
    }
}

fn minutes(time: Time) -> i16 {
    i16::from(time.hour()) * 60 + i16::from(time.minute())
}

fn read_days(text: &str) -> Option<[bool; 7]> {
    let text = text.to_lowercase();
    if text == "daily" {
        return Some([true; 7]);
    }
    let position = |name: &str| DAYS.iter().position(|known| *known == name);
    let mut days = [false; 7];
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first = position(first)?;
        let last = position(last)?;
        // A range can include the end of the week.
        for day in first..=if last < first { last + 7 } else { last } {
            days[day % 7] = true;
        }
    }
    Some(days)
}

impl fmt::Display for TimeWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days: Vec<usize> = (0..7).filter(|day| self.days[*day]).collect();
        let ranges = days.chunk_by(|day, next| day + 1 == *next).map(|range| match range {
            [_, _, _, _, _, _, _] => "daily".to_owned(),
            [first, .., last] => format!("{}-{}", DAYS[*first], DAYS[*last]),
            _ => DAYS[range[0]].to_owned(),
        });
        let [from, until] = [self.from, self.until].map(|time| format!("{:02}:{:02}", time / 60, time % 60));
        let zone = self.zone_name();
        write!(f, "{} {from}-{until} {zone}", ranges.collect::<Vec<_>>().join(","))
    }
}

impl TimeWindow {
    /// Returns whether a time is within the window.
    pub(crate) fn contains(&self, now: Timestamp) -> bool {
        let instant = i64::try_from(now.0).ok().and_then(|now| jiff::Timestamp::from_millisecond(now).ok());
        let Some(instant) = instant else { return false };
        let local = self.zone.to_datetime(instant);
        let day = local.weekday();
        let time = minutes(local.time());
        let begins = |day: Weekday| self.days[usize::from(day.to_monday_zero_offset().unsigned_abs())];
        match self.from < self.until {
            true => begins(day) && (self.from..self.until).contains(&time),
            false => (begins(day) && time >= self.from) || (begins(day.previous()) && time < self.until),
        }
    }

    /// Returns the name of its time zone.
    pub(crate) fn zone_name(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    /// Returns the times at which it can begin or end, in a week in which no zone changes its clocks.
    pub(crate) fn sample_edges(&self) -> Vec<Timestamp> {
        let monday = self.zone.to_timestamp(jiff::civil::datetime(2024, 1, 8, 0, 0, 0, 0));
        let start = monday.map_or(0, |monday| monday.as_millisecond());
        let minutes = (0..7).flat_map(|day| [self.from, self.until].map(|time| day * END_OF_DAY + time));
        minutes.map(|minute| Timestamp((start + i64::from(minute) * 60_000).unsigned_abs())).collect()
    }

    /// Returns whether it ends at the time at which it begins, so that it lasts 24 hours.
    pub(crate) fn has_equal_times(&self) -> bool {
        self.from == self.until
    }
}
