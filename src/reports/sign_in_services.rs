//! Warnings about the mail server and identity providers, from the reports of all nodes.

use std::collections::BTreeMap;

use pangolin_core::{
    Observations, Timestamp,
    cluster::observation::{LastRequest, SignInService},
};

/// Returns a warning for each service whose latest request, from any node, has failed.
pub(crate) fn failing_services(seen: &Observations, now: Timestamp) -> Vec<String> {
    let mut requests: Vec<_> = seen.fresh(now).flat_map(|(_, report)| &report.sign_in_services).collect();
    requests.sort_by_key(|(_, request)| request.at);
    let mut latest: BTreeMap<&SignInService, &LastRequest> = BTreeMap::new();
    for (service, request) in requests {
        latest.insert(service, request);
    }
    // One for each provider.
    let mut warnings = BTreeMap::new();
    for (service, LastRequest { at, error }) in latest {
        let Some(error) = error else { continue };
        match service {
            SignInService::Mail => warnings.insert(
                None,
                format!(
                    "a mail was not sent at {at}: {error}. After the repair, `pangolinctl mail test ADDRESS` ends this \
                     warning"
                ),
            ),
            SignInService::Discovery(id) | SignInService::Tokens(id) => warnings.insert(
                Some(id),
                format!(
                    "the identity provider {id} failed at {at}: {error}. Sign-ins might fail, and open sessions continue \
                     unchecked. `pangolinctl provider set {id}` tests it"
                ),
            ),
        };
    }
    warnings.into_values().collect()
}

#[cfg(test)]
mod tests {
    use pangolin_core::{NodeId, Report};

    use super::*;

    #[test]
    fn a_later_success_at_any_node_ends_the_warning() {
        let (mut seen, now) = (Observations::default(), Timestamp(1000));
        let mut report = |node, at, error: Option<&str>| {
            let request = LastRequest { at: Timestamp(at), error: error.map(str::to_owned) };
            let sign_in_services = [(SignInService::Mail, request)].into();
            seen.insert(NodeId(node), now, Report { sign_in_services, ..Report::default() });
            failing_services(&seen, now)
        };
        assert!(report(2, 5, Some("451 later")).concat().contains("451 later"));
        assert_eq!(report(3, 4, None).len(), 1);
        assert_eq!(report(1, 6, None), [""; 0]);
    }
}
