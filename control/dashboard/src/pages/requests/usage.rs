//! Numbers of requests, their latency and their errors.

use maud::{Markup, html};
use pangolin_core::Timestamp;
use pangolin_wire::{
    Usage, UsageCounts, UsageGroup, bytes_text,
    endpoints::{GetUsage, UsageQuery},
    micros_text,
};

use super::{heading, missing_nodes, parsed};
use crate::{
    charts::spark,
    components::{node, pager, picks, search, search_in, table, time},
    content::{Content, Shown},
    context::PageContext,
    pages::overview::{missing_part, optional},
    text,
};

/// Most periods in a chart. A week has 168 hours, and longer times are counted by day.
const PERIODS_MAX: u64 = 400;

const AGES: [(&str, &str); 4] =
    [("Last hour", ""), ("Day", "86400"), ("Week", "604800"), ("30 days", "2592000")];
const GROUPS: [(&str, &str); 4] =
    [("By resource", ""), ("By site", "site"), ("By target", "target"), ("By node", "node")];

/// Shows the rate, the latency and the errors of the requests that match a query.
pub(crate) async fn traffic(ctx: &PageContext, query: UsageQuery) -> Markup {
    let usage = optional(ctx.get_with(GetUsage, UsageQuery { limit: Some(1), ..query })).await;
    usage.map_or_else(|| missing_part("traffic"), |usage| html! { #live-traffic { (gauges(&usage)) } })
}

pub(super) async fn show(ctx: PageContext) -> Shown {
    let query = UsageQuery {
        resource: parsed(&ctx, "resource")?,
        org: parsed(&ctx, "org")?,
        site: parsed(&ctx, "site")?,
        by: ctx.filter("by"),
        since: ctx.filter("since"),
        ..UsageQuery::default()
    };
    let by = query.by.clone().unwrap_or_else(|| "resource".to_owned());
    let usage = ctx.get_with(GetUsage, query).await?;
    let (groups, total) = search_in(&ctx, &usage.groups, |group| group.name.clone().unwrap_or_default());
    let columns = [
        "Name",
        "Requests|num",
        "Errors|num",
        "Refused|num",
        "Received|num extra",
        "Sent|num",
        "Median|num",
        "95% under|num extra",
    ];
    let main = html! {
        (heading(&ctx, "Usage", "Requests, errors and bytes of all nodes, the busiest first."))
        .filters { (picks(&ctx, "Time", "since", &AGES)) }
        .across #live-traffic {
            (gauges(&usage))
            (missing_nodes(&usage.unavailable))
            @if let Some(error) = &usage.history.postgres_error { p.note.warn { "Older counts can't be read from Postgres: " (error) "." } }
            @if let Some(since) = usage.history.complete_since.filter(|since| *since > usage.from) {
                p.soft.small.after { "Requests before " (time(since)) " might be missing." }
            }
        }
        .filters {
            (picks(&ctx, "Groups", "by", &GROUPS))
            (search(&ctx, "Name", &["since", "by", "resource", "org", "site"], ""))
        }
        (table("usage", columns, groups.into_iter().map(|group| row(&ctx, &by, group)), "No request in this time matches."))
        (pager(&ctx, total))
        @if usage.more_groups > 0 { p.soft.after { (text::number(usage.more_groups)) " more with fewer requests are not listed." } }
    };
    Ok(Content::new("Usage", main))
}

fn row(ctx: &PageContext, by: &str, UsageGroup { id, name, counts }: &UsageGroup) -> [Markup; 8] {
    let name = html! {
        @match (id, name, by) {
            (Some(id), Some(name), "resource" | "site") => a href={ "/" (by) "s/id/" (id) } { (name) },
            (_, Some(name), "node") => (node(ctx, name, false)),
            (_, Some(name), _) => (name),
            (Some(id), None, _) => span.soft { "Deleted " (by) " " (id) },
            (None, None, _) => span.soft { "No " (by) },
        }
    };
    let number = |number: u64| html! { (text::number(number)) };
    let latency = |micros: Option<u64>| html! { @if let Some(micros) = micros { (micros_text(micros)) } };
    let requests = html! {
        @if let Some(id) = id.filter(|_| by == "resource") { a href={ "/requests?resource=" (id) } { (number(counts.requests)) } }
        @else { (number(counts.requests)) }
    };
    [
        name,
        requests,
        number(counts.errors),
        number(counts.refused),
        html! { (bytes_text(counts.bytes_in)) },
        html! { (bytes_text(counts.bytes_out)) },
        latency(counts.median_us),
        latency(counts.p95_us),
    ]
}

fn gauges(usage: &Usage) -> Markup {
    let (now, total, step) = (pangolin_host::clock::now(), &usage.total, usage.step_seconds.max(1));
    let series = |value: fn(&UsageCounts) -> u64| {
        periods(
            usage.series.iter().map(|period| (period.at.0, value(&period.counts))),
            usage.from.0,
            step,
            now,
        )
    };
    let requests = series(|counts| counts.requests);
    // The last period has only begun, so the rate also covers the one before it.
    let seconds = step + now.since(usage.from.0).as_secs() % step;
    let current = rate(requests.iter().rev().take(2).sum(), seconds);
    let peak = format!("peak {}", rate(requests.iter().copied().max().unwrap_or(0), step.min(seconds)));
    let slowest = total.p95_us.map(|micros| format!("95% under {}", micros_text(micros))).unwrap_or_default();
    let errors = format!("{} of {}", text::number(total.errors), text::number(total.requests));
    let gauges = [
        ("Requests", current, requests, peak),
        (
            "Median response",
            total.median_us.map_or_else(|| "–".to_owned(), micros_text),
            series(|counts| counts.median_us.unwrap_or(0)),
            slowest,
        ),
        ("Errors", share(total.errors, total.requests), series(|counts| counts.errors), errors),
    ];
    html! {
        ul.gauges { @for (name, value, series, note) in gauges {
            li { small { (name) } b { (value) } (spark(&series, &format!("{name} over time. {note}"))) small { (note) } }
        } }
    }
}

/// Returns a value for every period up to now. The API omits those without requests.
fn periods(
    known: impl Iterator<Item = (Timestamp, u64)>,
    from: Timestamp,
    step: u64,
    now: Timestamp,
) -> Vec<u64> {
    let position = |at: Timestamp| at.since(from).as_secs() / step;
    let skipped = position(now).saturating_sub(PERIODS_MAX);
    let mut values = vec![0; (position(now) - skipped) as usize + 1];
    for (at, value) in known {
        if let Some(place) =
            position(at).checked_sub(skipped).and_then(|position| values.get_mut(position as usize))
        {
            *place = value;
        }
    }
    values
}

/// Returns a rate with the shortest unit in which it is at least 1.
fn rate(requests: u64, seconds: u64) -> String {
    let rates = [("s", 1), ("min", 60), ("h", 3600), ("day", 86_400)]
        .map(|(unit, length)| (requests.saturating_mul(length) / seconds, unit));
    let (rate, unit) = rates.into_iter().find(|(rate, _)| *rate > 0).unwrap_or((0, "s"));
    format!("{}/{unit}", text::number(rate))
}

fn share(part: u64, total: u64) -> String {
    match part as f64 * 100.0 / total.max(1) as f64 {
        _ if part == 0 => "0%".to_owned(),
        ..0.01 => "<0.01%".to_owned(),
        percent @ ..1.0 => format!("{percent:.2}%"),
        percent => format!("{percent:.0}%"),
    }
}

#[test]
fn counts_become_rates_and_series() {
    for (text, expected) in [
        (rate(0, 60), "0/s"),
        (rate(30, 90), "20/min"),
        (rate(120_000, 60), "2,000/s"),
        (share(0, 0), "0%"),
        (share(1, 1_000_000), "<0.01%"),
        (share(1, 400), "0.25%"),
        (share(2, 3), "67%"),
    ] {
        assert_eq!(text, expected);
    }
    let known = [(Timestamp(120_000), 7), (Timestamp(900_000), 9)];
    assert_eq!(periods(known.into_iter(), Timestamp(60_000), 60, Timestamp(250_000)), [0, 7, 0, 0]);
    assert_eq!(
        periods(known.into_iter(), Timestamp(0), 1, Timestamp(u64::MAX)).len() as u64,
        PERIODS_MAX + 1
    );
}
