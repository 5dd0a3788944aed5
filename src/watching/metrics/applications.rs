//! The health and the latency of each application.
//!
//! A node counts for all applications, and selects those that it exports at each scrape. So an application that fails gets its
//! series at once, with complete counts, and a deleted one loses them.

use std::{cmp::Reverse, collections::BTreeMap};

use pangolin_api::LastCheck;
use pangolin_core::{
    ClusterState, ResourceId, Timestamp,
    explain::problems::summary::{ApplicationState, Effects},
    model::{problems::ClusterProblem, record::Resource},
    values::sort,
};

use super::{collect::flag, page::Page};
use crate::watching::traffic::Latencies;

/// Most applications whose health a node exports, with 2 series each.
const HEALTH_MAX: usize = 2000;
/// Most applications with a histogram, which has 16 series.
const HISTOGRAMS_MAX: usize = 500;

/// An application that is enabled.
pub(super) struct Application<'a> {
    resource: &'a Resource,
    state: ApplicationState,
    is_checked: bool,
    latencies: Latencies,
}

impl Application<'_> {
    fn labels(&self) -> Vec<&str> {
        vec![self.resource.host.as_str(), self.resource.org.as_str()]
    }
}

/// Returns the applications in the order in which they get series: those that fail, the degraded ones, and then the others,
/// each with the busiest first. `checks` are those of all resources, sorted by ID.
pub(super) fn by_priority<'a>(
    state: &'a ClusterState,
    problems: &[ClusterProblem],
    checks: &[LastCheck],
    latencies: &BTreeMap<ResourceId, Latencies>,
    now: Timestamp,
) -> Vec<Application<'a>> {
    let effects = Effects::of(problems).with_maintenance(state.in_maintenance(now));
    let redirects = state.redirecting_resources();
    let mut applications = Vec::new();
    for (resource, check) in state.resources().values().zip(checks) {
        if resource.enabled && !redirects.contains(&resource.id) {
            applications.push(Application {
                resource,
                state: effects.on(resource).0,
                is_checked: check.is_recent,
                latencies: latencies.get(&resource.id).copied().unwrap_or_default(),
            });
        }
    }
    sort_by_priority(&mut applications);
    applications
}

fn sort_by_priority(applications: &mut [Application<'_>]) {
    sort::by_key(applications, |application| {
        (application.state, Reverse(application.latencies.count()), application.resource.id)
    });
}

/// Adds the health of the first applications. Those in maintenance have none.
pub(super) fn add_health(page: &Page, applications: &[Application<'_>]) -> Result<(), prometheus::Error> {
    let count = |state| applications.iter().filter(|application| application.state == state).count() as f64;
    let states = [
        ApplicationState::Fails,
        ApplicationState::Degraded,
        ApplicationState::Maintenance,
        ApplicationState::Works,
    ];
    page.gauges(
        "pangolin_applications",
        "Number of enabled applications, also of those without series: `fails`, `degraded`, `maintenance` or `works`.",
        &["state"],
        states.map(|state| (vec![state.as_str()], count(state))).to_vec(),
    )?;
    let in_service = applications.iter().filter(|it| it.state != ApplicationState::Maintenance);
    let exported: Vec<&Application<'_>> = in_service.take(HEALTH_MAX).collect();
    page.gauges(
        "pangolin_application_up",
        "0 if an application fails, completely or for some paths or ports, also because its site is offline. Otherwise 1.",
        &["application", "org"],
        exported.iter().map(|it| (it.labels(), flag(it.state != ApplicationState::Fails))).collect(),
    )?;
    page.gauges(
        "pangolin_application_checked",
        "Whether the cluster knows that: the application fails, or has recently passed a check or served a request.",
        &["application", "org"],
        exported.iter().map(|it| (it.labels(), flag(it.is_checked || it.state == ApplicationState::Fails))).collect(),
    )
}

/// Adds the histograms of the first applications.
pub(super) fn add_latencies(page: &Page, applications: &[Application<'_>]) -> Result<(), prometheus::Error> {
    page.histograms(
        "pangolin_application_latency_seconds",
        "Time until the response began, for the HTTP requests that this node has sent to the targets of an application.",
        &["application", "org"],
        applications.iter().take(HISTOGRAMS_MAX).map(|it| (it.labels(), it.latencies)).collect(),
    )
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, time::Duration};

    use pangolin_core::DomainId;

    use super::*;

    fn resource(id: u64) -> Resource {
        Resource {
            id: ResourceId(id),
            org: "lab".parse().unwrap(),
            nice_id: format!("a{id}").parse().unwrap(),
            name: String::new(),
            domain: DomainId(1),
            host: format!("a{id}.lab.test").parse().unwrap(),
            aliases: BTreeSet::new(),
            enabled: true,
            created_at: Timestamp(0),
        }
    }

    #[test]
    fn above_the_limits_failing_and_busy_applications_keep_their_series() {
        let resources: Vec<Resource> = (0..3000).map(resource).collect();
        let working = |resource| Application {
            resource,
            state: ApplicationState::Works,
            is_checked: false,
            latencies: Latencies::default(),
        };
        let mut applications: Vec<Application<'_>> = resources.iter().map(working).collect();
        applications[0].state = ApplicationState::Maintenance;
        applications[2997].latencies.add(Duration::from_millis(1));
        applications[2998].state = ApplicationState::Degraded;
        applications[2999].state = ApplicationState::Fails;
        sort_by_priority(&mut applications);
        let page = Page::default();
        add_health(&page, &applications).unwrap();
        add_latencies(&page, &applications).unwrap();
        let text = String::from_utf8(page.finish().unwrap()).unwrap();

        let series = |name: &str| text.lines().filter(|line| line.starts_with(name)).count();
        assert_eq!(series("pangolin_application_up{"), HEALTH_MAX);
        assert_eq!(series("pangolin_application_"), 2 * HEALTH_MAX + 16 * HISTOGRAMS_MAX);
        for (name, id, expected) in [
            ("up", 2999, Some("0")),
            ("checked", 2999, Some("1")),
            ("latency_seconds_count", 2999, Some("0")),
            ("up", 2998, Some("1")),
            ("latency_seconds_count", 2997, Some("1")),
            ("up", 2996, None),
            ("checked", 1, Some("0")),
            ("up", 0, None),
        ] {
            let start = format!("pangolin_application_{name}{{application=\"a{id}.lab.test\",org=\"lab\"}} ");
            assert_eq!(text.lines().find_map(|line| line.strip_prefix(&start)), expected, "{start}");
        }
        assert!(text.contains("pangolin_applications{state=\"works\"} 2997\n"));
    }
}
