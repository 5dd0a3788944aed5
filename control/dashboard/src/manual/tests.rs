//! Checks the links and the search with the real manual. Its files are read at run time, so editing them compiles nothing here.

use std::{fs, path::Path, sync::LazyLock};

use pangolin_core::model::problems::ProblemKind;

use super::*;

static MANUAL: LazyLock<Manual> = LazyLock::new(|| {
    let files = files_in("docs").into_iter().filter(|(name, _)| !name.contains('/'));
    let files = files.map(|(name, text)| (&*name.leak(), text.leak().as_bytes()));
    Manual::new(files.collect::<Vec<_>>().leak())
});

/// Returns the paths and contents of the text files below a folder of the repository.
fn files_in(folder: &str) -> Vec<(String, String)> {
    let mut all = Vec::new();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for entry in fs::read_dir(root.join(folder)).expect(folder).flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.path().is_dir() {
            let inside = files_in(&format!("{folder}/{name}"));
            all.extend(inside.into_iter().map(|(path, text)| (format!("{name}/{path}"), text)));
        } else if let Ok(text) = fs::read_to_string(entry.path()) {
            all.push((name, text));
        }
    }
    all
}

fn assert_exist(addresses: impl IntoIterator<Item = String>) {
    let sections = || MANUAL.pages().iter().flat_map(|page| &page.sections);
    let addresses: Vec<String> = addresses.into_iter().collect();
    let broken: Vec<_> =
        addresses.iter().filter(|link| sections().all(|known| known.address != **link)).collect();
    assert!(!addresses.is_empty() && broken.is_empty(), "{broken:#?}");
}

#[test]
fn each_page_of_the_dashboard_has_a_guide() {
    assert_exist(guides::FOR_PAGES.iter().map(|(_, guide)| format!("{PATH}/{guide}")));
    for pattern in crate::pages::all().patterns() {
        let needs_none = pattern.starts_with(PATH) || pattern == "/search";
        assert!(needs_none || guides::for_page(pattern) != PATH, "{pattern} has no guide");
    }
}

#[test]
fn each_problem_has_a_guide() {
    let kinds = ProblemKind::ALL.iter().map(|kind| kind.as_str());
    assert_exist(kinds.chain(["of_a_later_version"]).map(guides::for_problem));
}

#[test]
fn errors_name_guides_that_exist() {
    let sources = files_in("control/api/src");
    let named = sources.iter().flat_map(|(_, source)| source.split(" /manual/").skip(1));
    assert_exist(named.map(|rest| format!("{PATH}/{}", rest.split(' ').next().unwrap_or_default())));
}

#[test]
fn the_links_of_the_manual_work() {
    assert_exist(MANUAL.pages().iter().flat_map(|page| &page.links).map(|link| link.address.clone()));
}

#[test]
fn questions_find_their_answer() {
    let mut missed = Vec::new();
    for (typed, expected) in [
        ("How large can an upload be?", "limits#limits-that-people-meet"),
        ("CDN", "traffic#proxies-in-front-of-the-cluster"),
        ("Ada has lost her phone", "people#a-phone-is-lost"),
        ("how do I ban an address for a week", "bans#ban-an-address"),
        ("restore from S3", "backups#restore-a-lost-cluster"),
        ("remove an employee", "people#remove-a-person"),
        ("home assistant", "applications#home-assistant"),
        ("which ports must be open in the firewall", "installation#firewalls-clouds-and-home-routers"),
        ("replacing nodes", "nodes#replace-a-node"),
        ("vaultw", "applications#vaultwarden"),
        ("How do I put my app behind a domain?", "publishing"),
        ("How do I add another server to the cluster?", "nodes#add-a-node"),
        ("How do I back up and restore?", "backups"),
        ("Why do I get a 502?", "troubleshooting#common-problems"),
        ("How do I require a login in front of an app?", "access"),
        ("Where are the logs?", "troubleshooting"),
        ("node is down", "nodes#when-nodes-fail"),
        ("locked out", "people#a-password-is-forgotten"),
        ("put home server app on the internet", "publishing#publish-a-web-application"),
        ("certificate not issued", "certificates#check-the-state-of-a-certificate"),
        ("email when something goes down", "alerts#add-a-channel"),
        ("who changed a setting", "troubleshooting#recent-changes-and-decisions"),
        ("replace broken VPS", "nodes#replace-a-node"),
        ("upgrade the agent", "connectors#upgrade-a-connector"),
    ] {
        let found: Vec<&str> =
            MANUAL.find(typed).take(3).map(|(_, section)| section.address.as_str()).collect();
        if !found.contains(&format!("{PATH}/{expected}").as_str()) {
            missed.push(format!("{typed}: {found:?}"));
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
    for typed in ["", "how do I", "xylophone", "--"] {
        assert_eq!(MANUAL.find(typed).count(), 0, "{typed}");
    }
}

proptest::proptest! {
    #[test]
    fn any_text_can_be_searched(typed: String) {
        proptest::prop_assert!(MANUAL.find(&typed).count() <= 6);
    }
}
