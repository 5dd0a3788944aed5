//! The section of the manual for each page of the dashboard, and for each kind of problem.

use pangolin_core::model::problems::ProblemKind;

use super::PATH;

/// The start of a path, and its guide. `*` stands for any segment, and the longest start decides.
pub(super) const FOR_PAGES: &[(&str, &str)] = &[
    ("/", "dashboard"),
    ("/access", "access#see-who-can-get-in"),
    ("/activity", "requests#see-who-has-used-an-application"),
    ("/backups", "backups"),
    ("/backups/bucket", "backups#copy-backups-to-a-bucket"),
    ("/backups/restore", "backups#restore-an-earlier-state"),
    ("/bans", "bans"),
    ("/bans/crowdsec", "crowdsec"),
    ("/bans/exempt", "bans#exemptions"),
    ("/bans/new-list", "bans#block-lists"),
    ("/bans/remove-list", "bans#block-lists"),
    ("/bans/scanners", "bans#scanners"),
    ("/certificates", "certificates"),
    ("/certificates/import", "certificates#import-your-own-certificate"),
    ("/certificates/issuers", "certificates#use-another-authority"),
    ("/devices", "devices"),
    ("/dns", "dns"),
    ("/dns/*/import", "dns-zones#import-a-zone-file"),
    ("/dns/*/provider", "dns-providers"),
    ("/dns/*/records", "dns-zones#add-records"),
    ("/dns/*/rollover", "dns-zones#replace-the-key"),
    ("/dns/*/secondaries", "dns-zones#add-a-secondary-name-server"),
    ("/dns/*/signing", "dns-zones#sign-a-zone-dnssec"),
    ("/dns/locations", "locations"),
    ("/dns/regions", "dns-zones#set-up-regions"),
    ("/dns/transfer-keys", "dns-zones#add-a-secondary-name-server"),
    ("/events", "troubleshooting#recent-changes-and-decisions"),
    ("/events/*/undo", "backups#undo-a-mistake"),
    ("/floating", "floating-addresses"),
    ("/identity", "identity-providers"),
    ("/identity/mail", "mail"),
    ("/identity/organisations/*/sign-out", "rotate-secrets#sign-everyone-out"),
    ("/identity/sign-out", "rotate-secrets#sign-everyone-out"),
    ("/keys", "api#send-a-first-request"),
    ("/nodes", "nodes"),
    ("/nodes/*/drain", "nodes#restart-or-drain-a-node"),
    ("/nodes/*/remove", "nodes#remove-a-node"),
    ("/nodes/*/replace", "nodes#replace-a-node"),
    ("/nodes/add", "nodes#add-a-node"),
    ("/people", "people"),
    ("/people/*/remove", "people#remove-a-person"),
    ("/problems", "problems"),
    ("/requests", "requests#find-a-request"),
    ("/resources", "publishing"),
    ("/resources/*/*/access", "access"),
    ("/resources/*/*/access/oidc", "oidc"),
    ("/resources/*/*/access/report", "access-report"),
    ("/resources/*/*/access/rules", "access-rules"),
    ("/resources/*/*/headers", "traffic#headers"),
    ("/resources/*/*/maintenance", "maintenance"),
    ("/resources/*/*/names", "publishing#give-it-several-names"),
    ("/resources/*/*/network", "networks"),
    ("/resources/*/*/ports", "ports"),
    ("/resources/*/*/redirects", "traffic#redirects"),
    ("/resources/*/*/remove", "publishing#unpublish-it"),
    ("/resources/*/*/requests", "requests#find-a-request"),
    ("/resources/*/*/setup", "applications"),
    ("/resources/*/*/targets", "traffic"),
    ("/resources/apply", "configuration-files"),
    ("/resources/export", "configuration-files"),
    ("/resources/manifests", "configuration-files#several-files-and-teams"),
    ("/resources/new-network", "networks"),
    ("/resources/selected", "dashboard#work-with-many-applications"),
    ("/roles", "access#choose-who-gets-in"),
    ("/settings", "organisations"),
    ("/settings/alerts", "alerts"),
    ("/settings/all", "settings"),
    ("/settings/branding", "accounts#your-name-and-logo"),
    ("/settings/cluster", "settings#cluster"),
    ("/settings/cluster/control-host", "change-domain"),
    ("/settings/cluster/remove-control-host", "change-domain#remove-the-old-name"),
    ("/settings/cluster/rotate-oidc-key", "oidc#replace-the-secret-or-the-key"),
    ("/settings/cluster/trust-proxy", "traffic#proxies-in-front-of-the-cluster"),
    ("/settings/heartbeat", "alerts#heartbeat"),
    ("/settings/orgs/*/rules", "access-rules#rules-for-all-applications"),
    ("/settings/postgres", "services"),
    ("/settings/status-pages", "dashboard#status-page"),
    ("/settings/switchover", "database-failover#operate-it"),
    ("/settings/valkey", "services"),
    ("/setup", "tutorial#3-publish-an-application"),
    ("/sites", "connectors"),
    ("/sites/*/*/blueprints", "blueprints"),
    ("/sites/*/*/remove", "connectors#remove-a-connector"),
    ("/sites/keys", "connectors#provisioning-keys"),
    ("/sites/new-key", "connectors#provisioning-keys"),
    ("/temporary-changes", "temporary-changes"),
    ("/usage", "requests#see-the-usage"),
    ("/vpn", "private-access"),
    ("/what-if", "what-if"),
    ("/why", "troubleshooting#find-the-step-at-which-a-request-fails"),
];

/// Returns the address of the guide for a page, or else that of the table of contents.
pub(crate) fn for_page(path: &str) -> String {
    let fits = |start: &str| {
        let mut segments = path.split('/');
        start
            .split('/')
            .all(|wanted| segments.next().is_some_and(|segment| wanted == "*" || wanted == segment))
    };
    let found = FOR_PAGES.iter().filter(|(start, _)| fits(start));
    let longest = found.max_by_key(|(start, _)| start.split('/').count());
    longest.map_or_else(|| PATH.to_owned(), |(_, guide)| format!("{PATH}/{guide}"))
}

/// Returns the address of the guide for a kind of problem. A leader with a later version can report an unknown one.
pub(crate) fn for_problem(kind: &str) -> String {
    let known = ProblemKind::ALL.iter().find(|known| known.as_str() == kind);
    format!("{PATH}/{}", known.map_or("problems", |kind| guide_of(*kind)))
}

fn guide_of(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::Alert => "alerts#if-a-channel-fails",
        ProblemKind::ApiKey => "organisations#keys-that-expire",
        ProblemKind::Application => "publishing#when-a-page-shows-an-error",
        ProblemKind::Backup => "backups#prepare-for-the-loss-of-all-hosts",
        ProblemKind::Version => "upgrades#upgrade-a-connector",
        ProblemKind::BlockList => "bans#if-a-download-fails",
        ProblemKind::BlockedPort => "outside-checks#problems",
        ProblemKind::Blueprint => "blueprints#mistakes",
        ProblemKind::Capacity => "problems#limits-that-refuse-visitors",
        ProblemKind::Certificate => "certificates#check-the-state-of-a-certificate",
        ProblemKind::Clock => "nodes#after-a-wrong-date",
        ProblemKind::ClosedPort => "ports#ports-of-other-programs",
        ProblemKind::CrowdSec => "crowdsec#if-crowdsec-fails",
        ProblemKind::Database => "database-failover#operate-it",
        ProblemKind::Deadline => "temporary-changes#list-extend-and-revert-changes",
        ProblemKind::Delegation => "dns",
        ProblemKind::Disk => "troubleshooting#full-disk",
        ProblemKind::DnsProvider => "dns-providers#check-the-connection",
        ProblemKind::Downtime => "problems#after-the-loss-of-all-nodes",
        ProblemKind::Floating => "floating-addresses#check-that-it-works",
        ProblemKind::Mail => "mail#check-that-mail-arrives",
        ProblemKind::MissingTarget => "traffic#several-targets",
        ProblemKind::Node | ProblemKind::Quorum => "nodes#when-nodes-fail",
        ProblemKind::NodeConnection => "installation#firewalls-clouds-and-home-routers",
        ProblemKind::Oidc => "oidc",
        ProblemKind::Postgres | ProblemKind::Valkey => "services#if-a-service-fails",
        ProblemKind::Provider => "identity-providers",
        ProblemKind::Rule => "access-rules",
        ProblemKind::Site => "connectors#check-the-connection",
        ProblemKind::Spare => "connectors#add-a-spare-connector",
        ProblemKind::State => "organisations#limits",
        ProblemKind::Traefik => "traefik#troubleshooting",
        ProblemKind::TunnelFirewall => "tunnels#the-firewall-of-the-host",
        ProblemKind::Vpn => "private-access",
    }
}

#[test]
fn the_longest_start_decides() {
    for (path, expected) in [
        ("/", "/manual/dashboard"),
        ("/resources/lab/wiki", "/manual/publishing"),
        ("/resources/lab/wiki/access/pin", "/manual/access"),
        ("/resources/lab/wiki/access/rules/2/edit", "/manual/access-rules"),
        ("/resources-of-others", "/manual"),
    ] {
        assert_eq!(for_page(path), expected, "{path}");
    }
}
