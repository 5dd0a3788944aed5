//! Fields and options for durations.

use std::collections::BTreeSet;

use crate::{
    form::{CommandLine, Field},
    text,
};

pub(crate) const MINUTE: u64 = 60;
pub(crate) const HOUR: u64 = 3600;
pub(crate) const DAY: u64 = 86_400;

/// How the API writes a duration without a limit.
#[derive(Clone, Copy)]
pub(crate) enum Unlimited {
    Impossible,
    Zero,
    Null,
}

/// Returns a field for seconds. It offers the usual values, and the current one.
pub(crate) fn field(
    name: &str,
    label: &str,
    usual: &[u64],
    current: Option<u64>,
    unlimited: Unlimited,
) -> Field {
    let offered: BTreeSet<u64> = usual.iter().copied().chain(current).collect();
    let unlimited = match unlimited {
        Unlimited::Impossible => None,
        Unlimited::Zero => Some(Some(0)),
        Unlimited::Null => Some(None),
    };
    let limited = offered.into_iter().map(|seconds| (Some(seconds), words(seconds)));
    Field::select(name, label, limited.chain(unlimited.map(|value| (value, "No limit".to_owned()))))
        .value(current)
}

/// Returns the field for the time for which people can admit their network.
pub(crate) fn admission(current: Option<u32>) -> Field {
    let offered: BTreeSet<u64> =
        [HOUR, 4 * HOUR, 12 * HOUR, DAY].into_iter().chain(current.map(u64::from)).collect();
    let choices = offered.into_iter().map(|seconds| (Some(seconds), format!("For {}", words(seconds))));
    Field::select("admitSeconds", "People can admit their network", [(None, "No".to_owned())].into_iter().chain(choices))
   .hint("For TVs. Everyone with the same address then gets in, so use it only for services with their own sign-in.")
}

/// Adds the value of such a field as an option.
pub(crate) fn option(command: CommandLine, option: &str, field: &str) -> CommandLine {
    let seconds = command.value(field).as_u64().filter(|seconds| *seconds > 0);
    command.with(option, argument(seconds))
}

/// Returns seconds as `pangolinctl` reads them, such as `90m`.
pub(crate) fn argument(seconds: Option<u64>) -> String {
    seconds
        .map(largest_unit)
        .map_or_else(|| "unlimited".to_owned(), |(count, unit)| format!("{count}{}", &unit[..1]))
}

/// Returns the exact duration, such as "90 minutes".
pub(crate) fn words(seconds: u64) -> String {
    let (count, unit) = largest_unit(seconds);
    text::count(count, unit, &format!("{unit}s"))
}

fn largest_unit(seconds: u64) -> (u64, &'static str) {
    let mut units = [(DAY, "day"), (HOUR, "hour"), (MINUTE, "minute")].into_iter();
    let (length, unit) = units.find(|(length, _)| seconds.is_multiple_of(*length)).unwrap_or((1, "second"));
    (seconds / length, unit)
}

#[test]
fn durations_are_exact() {
    for (seconds, expected) in
        [(61, "61 seconds"), (5400, "90 minutes"), (HOUR, "1 hour"), (7 * DAY, "7 days")]
    {
        assert_eq!(words(seconds), expected);
    }
}
