//! The files of the manual. They are a part of the program, and not of a library, so editing them compiles little again.

use pangolin_dashboard::ManualFiles;

macro_rules! files {
    ($($path:literal,)*) => {
        &[$(($path, include_bytes!(concat!("../docs/", $path)))),*]
    };
}

#[rustfmt::skip]
pub(crate) static ALL: ManualFiles = files![
    "README.md", "access-report.md", "access-rules.md", "access.md", "accounts.md", "alerts.md", "api.md", "applications.md",
    "backups.md", "bans.md", "blueprints.md", "certificates.md", "change-domain.md", "command-line.md", "configuration-files.md",
    "configuration.md", "confirmations.md", "connectors.md", "containers.md", "crowdsec.md", "dashboard.md", "database-failover.md",
    "devices.md", "dns-providers.md", "dns-zones.md", "dns.md", "downloads.md", "failover.md", "floating-addresses.md", "how-it-works.md",
    "identity-providers.md", "installation.md", "keyring.md", "kubernetes.md", "languages.md", "limits.md", "locations.md",
    "mail.md", "maintenance.md", "metrics.md", "move-from-pangolin.md", "networks.md", "nodes.md", "oidc.md", "organisations.md",
    "outside-checks.md", "pangolin-api.md", "people.md", "ports.md", "private-access.md", "problems.md", "publishing.md",
    "requests.md", "requirements.md", "rotate-secrets.md", "services.md", "settings.md", "temporary-changes.md", "traefik.md",
    "traffic.md", "troubleshooting.md", "tunnels.md", "tutorial.md", "upgrades.md", "web-server.md", "what-if.md",
    "images/dashboard-node-down.png", "images/dashboard-overview.png", "images/dashboard-resource.png", "images/failover.svg",
    "images/how-it-works.svg", "images/one-node.svg", "images/speed.svg",
];

#[test]
fn each_page_and_picture_is_in_the_program() {
    for folder in ["", "images/"] {
        let entries =
            std::fs::read_dir(format!("{}/docs/{folder}", env!("CARGO_MANIFEST_DIR"))).expect("a folder");
        for entry in entries.flatten() {
            let path = format!("{folder}{}", entry.file_name().to_string_lossy());
            let is_for_readers = [".md", ".png", ".svg"].iter().any(|ending| path.ends_with(ending));
            assert!(
                !is_for_readers || ALL.iter().any(|(known, _)| *known == path),
                "add {path} to {}",
                file!()
            );
        }
    }
}
