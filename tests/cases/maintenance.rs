//! Maintenance that repeats.

use std::time::Duration;

use crate::hosts::{TIMEOUT, shared};

#[tokio::test]
async fn repeating_maintenance_stays_after_other_maintenance() {
    let cluster = &shared("nightly").await;
    let site = cluster.publish_site("nightly-app", None).await;
    let https = cluster.https_client().await.expect("the authority");
    let maintenance = |options: &str| {
        let command = ["resource", "maintenance", site.host.as_str(), "--time-zone", "UTC"];
        let output = cluster.ctl(0, &command.into_iter().chain(options.split(' ')).collect::<Vec<_>>());
        assert!(output.success, "{options}: {output:?}");
        output.stdout
    };
    // Checks `Retry-After` of every node. Zero means that visitors get the application.
    let expect_minutes = async |minutes: u64| {
        for node in &cluster.nodes {
            let page = https.get(node.https(), &site.host, "/", TIMEOUT).await.expect("a response");
            let wait: u64 = page.header("retry-after").map_or(0, |text| text.parse().expect("seconds"));
            assert_eq!(page.status.as_u16(), if minutes == 0 { 200 } else { 503 }, "{}", node.name);
            assert!((minutes.saturating_sub(5) * 60..=minutes * 60).contains(&wait), "{wait} s");
        }
    };

    let earlier = (pangolin_host::clock::now() - Duration::from_secs(600)).to_string();
    let start = &earlier[11..16];
    let repeats = format!("repeats daily {start}-");
    assert!(maintenance(&format!("--start {start} --end 40m --repeat daily")).contains(&repeats));
    expect_minutes(30).await;
    let why = cluster.ctl(0, &["why", site.host.as_str(), "--verbose"]).stdout;
    assert!(why.contains("is in maintenance until") && why.contains("schedule daily"), "{why}");

    for (options, minutes) in [("--end 50m", 50), ("--off", 0), ("--on --end 10m", 10), ("--off", 0)] {
        assert!(maintenance(options).contains(&repeats), "{options}");
        expect_minutes(minutes).await;
    }
    assert!(cluster.ctl(0, &["export"]).stdout.contains(&format!("daily {start}-")));
    assert!(!maintenance("--repeat off").contains("repeats"));
}
