//! The programs still accept the commands, options and configuration keys of earlier releases, with the same defaults.

use std::{collections::BTreeSet, process::Command, time::Duration};

use pangolin_chaos::{process::run, programs::Programs};

use super::{root, unpacked_files};

/// The script starts the programs about 500 times, which is slow while other tests run.
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
fn released_commands_options_and_configuration_keys_remain() {
    let released: String = unpacked_files("options.txt.xz").into_iter().map(|(_, text)| text).collect();
    let mut script = Command::new(root().join("scripts/ci/release-data/options.py"));
    script.arg(Programs::find().expect("the programs").pangolind.with_file_name(""));
    let output = run(script, &released, TIMEOUT).expect("it runs").ok("options.py").expect("it succeeds");
    let current: BTreeSet<&str> = output.stdout.lines().collect();
    let missing: Vec<&str> = released.lines().filter(|line| !current.contains(line)).collect();
    assert!(missing.is_empty(), "scripts and configuration files would fail without these: {missing:#?}");
    for sample in [
        "pangolinctl target create --method default http",
        "pangolind key backup.s3.bucket",
        "pangolin-connector --dns",
        "pangolin-agent key valkey.port",
    ] {
        assert!(released.lines().any(|line| line == sample), "not recorded: {sample}");
    }
}
