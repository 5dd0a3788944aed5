//! Reads Pangolin's lists of ports, and selects those that can be private ports.

use std::{collections::BTreeSet, ops::RangeInclusive};

use serde_json::Value;

use super::PORTS_MAX;
use crate::edit::blueprint::{Result, fields::Fields};

/// The ports of one protocol.
pub(super) struct PortList {
    field: &'static str,
    pub(super) protocol: &'static str,
    /// `None`: all ports.
    pub(super) ranges: Option<Vec<RangeInclusive<u16>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    pub(super) protocol: &'static str,
    pub(super) number: u16,
}

/// The private ports of a resource.
#[derive(Default)]
pub(super) struct Ports {
    pub(super) listed: BTreeSet<Port>,
    /// Why others are left out, each with the remedy.
    pub(super) skipped: Vec<String>,
}

/// Reads lists such as `22,8000-8010`. In Pangolin, `*` and a missing list mean all ports, and an empty one none.
pub(super) fn read_port_lists(fields: &mut Fields) -> Result<Vec<PortList>> {
    const EXPECTED: &str = "expected ports from 1 to 65535, in a form such as \"22,8000-8010\"";
    let mut lists = Vec::new();
    for (field, protocol) in [("tcp-ports", "tcp"), ("udp-ports", "udp")] {
        let text = match fields.take(field) {
            None => "*".to_owned(),
            Some(Value::Null) => String::new(),
            Some(Value::String(text)) => text,
            Some(Value::Number(number)) => number.to_string(),
            Some(_) => return Err(fields.error(field, EXPECTED)),
        };
        let ranges = if text.trim() == "*" {
            None
        } else {
            let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
            let ranges: Option<Vec<_>> = parts.map(port_range).collect();
            Some(ranges.ok_or_else(|| fields.error(field, EXPECTED))?)
        };
        lists.push(PortList { field, protocol, ranges });
    }
    Ok(lists)
}

fn port_range(text: &str) -> Option<RangeInclusive<u16>> {
    let mut ends = text.splitn(2, '-').map(|end| end.trim().parse::<u16>().ok());
    let first = ends.next()??;
    let last = ends.next().unwrap_or(Some(first))?;
    (1..=last).contains(&first).then_some(first..=last)
}

/// Returns a range as Pangolin writes it: `22` or `8000-8010`.
pub(super) fn range_text(range: &RangeInclusive<u16>) -> String {
    if range.len() == 1 { range.start().to_string() } else { format!("{}-{}", range.start(), range.end()) }
}

impl Ports {
    pub(super) fn of(lists: &[PortList]) -> Self {
        let mut ports = Self::default();
        for list in lists {
            let field = list.field;
            let Some(ranges) = &list.ranges else {
                ports.skipped.push(format!("{field} must list its ports: write \"\" for none"));
                continue;
            };
            let mut first_skipped = None;
            for range in ranges {
                if ports.listed.len() + range.len() <= PORTS_MAX {
                    ports.listed.extend(range.clone().map(|number| Port { protocol: list.protocol, number }));
                } else if first_skipped.is_none() {
                    first_skipped = Some(range_text(range));
                }
            }
            ports.skipped.extend(first_skipped.map(|part| {
                format!(
                    "{part} in {field} exceeds the limit of {PORTS_MAX} ports: list only those that you use"
                )
            }));
        }
        ports
    }
}
