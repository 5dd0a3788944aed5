//! Private resources of a site: its permission, its withdrawals, and the restrictions of operators.

use pangolin_core::{NodeId, edit::openings::judge};

use super::{
    restrictions::{lift, restore_to},
    *,
};

const NAS: &str = "nas.apps.acme.example";

/// Lets the site `a` use the ports 22 and 445 in the VPN, and 2222 also in public.
fn allowed() -> ClusterState {
    let mut state = cluster();
    let permission = json!({
        "withoutLogin": true, "ports": ["2222/tcp"], "privateResources": true, "privatePorts": ["22/tcp", "445/tcp"],
    });
    edit(&mut state, Kind::Site, "a", &json!({ "blueprints": permission }));
    state
}

/// Also lets the site declare networks.
fn allowed_with_networks() -> ClusterState {
    let mut state = allowed();
    edit(&mut state, Kind::Site, "a", &json!({ "blueprints": { "networks": true } }));
    state
}

fn host_with(ports: &str) -> Value {
    json!({ "mode": "host", "destination": "10.0.0.7", "alias": NAS, "tcp-ports": ports, "udp-ports": "" })
}

fn declare(state: &mut ClusterState, section: &str, nas: &Value) -> String {
    send(state, "a", Input::Text(&json!({ section: { "nas": nas } }).to_string()), &[]).errors.concat()
}

fn declare_ports(state: &mut ClusterState, ports: &str) {
    assert_eq!(declare(state, "private-resources", &host_with(ports)), "");
}

fn declare_public_port(state: &mut ClusterState) -> String {
    let targets = json!([{ "hostname": "10.0.0.7", "port": 22 }]);
    let nas = json!({ "mode": "tcp", "proxy-port": 2222, "full-domain": NAS, "targets": targets });
    declare(state, "public-resources", &nas)
}

fn remove(state: &mut ClusterState) {
    send(state, "a", Input::Text(r#"{"private-resources": {}}"#), &[]);
    assert_eq!(enabled(state, "nas"), None);
}

fn nas(state: &ClusterState) -> Value {
    state.spec(&find(state, Kind::Resource, "nas")).expect("there").to_json()
}

/// Describes the ports that a node serves. Each must have exactly one target.
fn served(state: &ClusterState) -> String {
    let plan = pangolin_core::plan(state, NodeId(1)).edge;
    let public = plan.ports.iter().map(|port| format!("public {}", port.kind));
    let private = plan.private_ports.iter().map(|port| {
        assert_eq!(state.port_targets(port.route.resource, port.kind).len(), 1, "{}", port.kind);
        port.kind.to_string()
    });
    public.chain(private).collect::<Vec<_>>().join(" ")
}

fn warnings(state: &ClusterState) -> String {
    let site = SiteId(find(state, Kind::Site, "a").id().expect("an ID"));
    blueprint::warnings(state, site).into_values().flatten().collect()
}

fn restricted(state: &ClusterState) -> usize {
    state.restricted_names(&slug("acme")).count()
}

#[test]
fn without_the_permission_the_section_is_skipped() {
    for level in [feature::FIFTH, feature::NEWEST] {
        let mut state = cluster_at(level);
        declare_ports(&mut state, "22");
        assert_eq!(enabled(&state, "nas"), None);
        assert!(warnings(&state).contains("site blueprints --private"), "{}", warnings(&state));
    }
}

#[test]
fn the_permission_needs_the_sixth_level_is_an_opening_and_does_not_return_with_a_restore() {
    let before = cluster();
    let key = find(&before, Kind::Site, "a");
    assert!(before.spec(&key).expect("there").level() < feature::SIXTH);
    for permission in [
        json!({ "privateResources": true }),
        json!({ "privatePorts": ["22/tcp"] }),
        json!({ "networks": true }),
    ] {
        let mut after = before.clone();
        edit(&mut after, Kind::Site, "a", &json!({ "blueprints": permission }));
        assert_eq!(after.spec(&key).expect("there").level(), feature::SIXTH);
        assert_eq!(judge(&before, &after).openings.len(), 1, "{permission}");
        let mut restored = before.clone();
        restore_to(&mut restored, &after);
        assert_eq!(restored.spec(&key), before.spec(&key), "{permission}");
    }
}

#[test]
fn a_site_adds_and_withdraws_private_ports() {
    let mut state = allowed();
    declare_ports(&mut state, "22,445,2222");
    assert_eq!(served(&state), "22/tcp 445/tcp 2222/tcp");
    let access = &nas(&state)["access"];
    assert_eq!(
        json!([access["public"], access["vpn"], access["signIn"]["members"]]),
        json!([false, "only", false])
    );
    let before = state.clone();
    declare_ports(&mut state, "22,445,2222");
    assert_eq!(state.specs(), before.specs());

    // A change that concerns no access restricts nothing.
    edit(&mut state, Kind::Resource, "nas", &json!({ "hideFromSearch": true }));
    assert_eq!(restricted(&state), 0);
    declare_ports(&mut state, "445");
    assert_eq!(served(&state), "445/tcp");
    assert_eq!(declare_public_port(&mut state), "");
    assert_eq!(served(&state), "public 2222/tcp");
    declare_ports(&mut state, "2222");
    assert_eq!(served(&state), "2222/tcp");
}

#[test]
fn a_restore_does_not_serve_a_private_target_at_a_port_that_is_public_now() {
    let mut state = allowed();
    declare_ports(&mut state, "2222");
    let backup = state.clone();
    assert_eq!(declare_public_port(&mut state), "");
    restore_to(&mut state, &backup);
    assert_eq!(served(&state), "");
    assert_eq!(declare_public_port(&mut state), "");
    assert_eq!(served(&state), "public 2222/tcp");
}

#[test]
fn a_restore_does_not_serve_a_private_application_under_a_name_that_is_public_now() {
    for (address, is_served) in [("10.0.0.8", false), ("10.0.0.7", true)] {
        let mut state = allowed();
        let web =
            json!({ "mode": "http", "destination": "10.0.0.7", "destination-port": 80, "full-domain": NAS });
        assert_eq!(declare(&mut state, "private-resources", &web), "");
        let backup = state.clone();
        let targets = json!([{ "hostname": address, "port": 80, "method": "http" }]);
        let web = json!({ "mode": "http", "full-domain": NAS, "targets": targets });
        assert_eq!(declare(&mut state, "public-resources", &web), "");
        assert_eq!(nas(&state)["access"]["public"], true);
        restore_to(&mut state, &backup);
        assert_eq!(enabled(&state, "nas"), Some(is_served), "{address}");
    }
}

#[test]
fn a_restore_does_not_serve_what_the_site_can_no_longer_publish() {
    let mut state = allowed();
    declare_ports(&mut state, "22");
    let backup = state.clone();
    remove(&mut state);
    edit(&mut state, Kind::Site, "a", &json!({ "blueprints": { "privateResources": false } }));
    restore_to(&mut state, &backup);
    assert_eq!(served(&state), "");
}

#[test]
fn the_other_limits_of_a_site_apply() {
    for (field, value, part) in [
        ("tcp-ports", json!("22,23"), "--private-port"),
        ("roles", json!(["staff"]), "--role"),
        ("sites", json!(["b"]), "its own targets"),
        ("alias", json!("blog.apps.acme.example"), "is taken"),
    ] {
        let mut state = allowed();
        let mut nas = host_with("22");
        nas[field] = value;
        let errors = declare(&mut state, "private-resources", &nas);
        assert!(errors.contains(part), "{field}: {errors}");
        assert_eq!(enabled(&state, "nas"), None);
    }
}

#[test]
fn withdrawing_the_permission_deletes_only_the_private_resources() {
    for withdrawal in [json!({ "privateResources": false }), json!({ "privatePorts": ["445/tcp"] })] {
        let mut state = allowed();
        labels(&mut state, "a", &[("wiki", PIN)], &[]);
        declare_ports(&mut state, "22");
        assert!(blueprint::withdrawn(&state, NOW).is_none());
        edit(&mut state, Kind::Site, "a", &json!({ "blueprints": withdrawal }));
        let batch = blueprint::withdrawn(&state, NOW).expect("a batch");
        commit_as(&mut state, Actor::Leader(NodeId(1)), batch);
        assert_eq!([enabled(&state, "nas"), enabled(&state, "wiki")], [None, Some(true)]);
    }
}

#[test]
fn labels_that_lose_their_equivalent_end_the_resource_without_the_time_for_a_restart() {
    let mut state = allowed();
    for (ports, is_enabled) in [("22", true), ("*", false)] {
        let mut fields = host_with(ports);
        fields["destination"] = "nas".into();
        let labels = fields.as_object().expect("fields").iter().map(|(path, value)| {
            (format!("pangolin.private-resources.nas.{path}"), value.as_str().expect("a text").to_owned())
        });
        let container = Container {
            name: "nas".to_owned(),
            state: "running".to_owned(),
            ports: None,
            labels: labels.collect(),
        };
        send(&mut state, "a", Input::Containers(&[container]), &[]);
        assert_eq!(enabled(&state, "nas"), Some(is_enabled));
    }
    assert!(warnings(&state).contains("must list its ports"), "{}", warnings(&state));
}

#[test]
fn what_an_operator_closes_or_limits_stays_and_the_site_can_still_withdraw() {
    let mut state = allowed();
    declare_ports(&mut state, "22,445");
    let ports = json!({ "22/tcp": { "deny": ["192.0.2.0/24"] }, "445/tcp": null });
    edit(&mut state, Kind::Resource, "nas", &json!({ "privatePorts": ports }));
    // With the resource, and after its removal.
    for _ in 0..2 {
        declare_ports(&mut state, "22,445");
        assert_eq!(served(&state), "22/tcp");
        assert_eq!(nas(&state)["privatePorts"]["22/tcp"]["deny"], json!(["192.0.2.0/24"]));
        assert!(warnings(&state).contains("overrules tcp-ports"), "{}", warnings(&state));
        declare_ports(&mut state, "2222");
        assert_eq!(served(&state), "2222/tcp");
        remove(&mut state);
    }
    declare_ports(&mut state, "22,445");
    lift(&mut state, "nas");
    assert_eq!(served(&state), "22/tcp 445/tcp");
}

#[test]
fn a_private_resource_that_an_operator_has_restricted_stays_private() {
    for change in [
        json!({ "access": { "signIn": { "secondFactor": true } } }),
        json!({ "privatePorts": { "2222/tcp": { "idleSeconds": 30 } } }),
    ] {
        let mut state = allowed();
        declare_ports(&mut state, "2222");
        edit(&mut state, Kind::Resource, "nas", &change);
        // With the resource, and after its removal.
        for _ in 0..2 {
            let errors = declare_public_port(&mut state);
            assert!(errors.contains("would be public"), "{change}: {errors}");
            assert_eq!(state.open_ports().count(), 0);
            declare(&mut state, "public-resources", &json!({ "full-domain": NAS }));
            assert_eq!(enabled(&state, "nas"), Some(true));
            let access = &nas(&state)["access"];
            assert_eq!(json!([access["public"], access["vpn"]]), json!([false, "only"]), "{change}");
            assert_eq!(state.private_ports().count(), 0);
            remove(&mut state);
        }
    }
}

#[test]
fn only_the_site_can_end_its_vpn_requirement() {
    let mut state = allowed();
    let web = json!({ "mode": "http", "destination": "10.0.0.7", "full-domain": NAS });
    assert_eq!(declare(&mut state, "private-resources", &web), "");
    let key = find(&state, Kind::Resource, "nas");
    let opened =
        state.spec(&key).expect("there").merged(&json!({ "access": { "vpn": "off" } })).expect("valid");
    let mut batch = Batch::default();
    put(&mut batch, &state, &key, &opened.to_json());
    let error = restriction::record_changes(&state, &mut batch).expect_err("refused");
    assert_eq!(error.field, "access.vpn");
}

#[test]
fn a_site_declares_only_its_own_networks_and_only_with_the_permission() {
    let mut subnet = json!({ "mode": "cidr", "destination": "10.0.0.0/24", "udp-ports": "" });
    let mut state = allowed();
    declare(&mut state, "private-resources", &subnet);
    assert_eq!(enabled(&state, "nas"), None);
    assert!(warnings(&state).contains("site blueprints --networks"), "{}", warnings(&state));

    let mut state = allowed_with_networks();
    assert_eq!(declare(&mut state, "private-resources", &subnet), "");
    assert_eq!(nas(&state)["fullDomain"], NAS);
    assert_eq!(nas(&state)["network"]["ports"], json!(["1-65535/tcp"]));
    assert!(warnings(&state).contains("--allow-network 10.0.0.0/24"), "{}", warnings(&state));
    subnet["tcp-ports"] = "22".into();
    assert_eq!(declare(&mut state, "private-resources", &subnet), "");
    assert_eq!(nas(&state)["network"]["ports"], json!(["22/tcp"]));

    subnet["sites"] = json!(["b"]);
    assert!(declare(&mut state, "private-resources", &subnet).contains("its own networks"));
    assert_eq!(enabled(&state, "nas"), Some(false));
}

#[test]
fn without_the_permission_for_networks_a_host_has_only_its_allowed_ports() {
    for ports in ["*", "1-100"] {
        let mut state = allowed();
        declare_ports(&mut state, ports);
        assert_eq!(enabled(&state, "nas"), None, "{ports}");
    }
    let mut state = allowed();
    let mut host = host_with("22");
    host["udp-ports"] = "*".into();
    assert_eq!(declare(&mut state, "private-resources", &host), "");
    assert_eq!(served(&state), "22/tcp");
    assert_eq!(state.networks().count(), 0);
}

#[test]
fn withdrawing_the_permission_for_networks_deletes_them() {
    let mut state = allowed_with_networks();
    declare_ports(&mut state, "*");
    assert_eq!(state.networks().count(), 1);
    edit(&mut state, Kind::Site, "a", &json!({ "blueprints": { "networks": false } }));
    let batch = blueprint::withdrawn(&state, NOW).expect("a batch");
    commit_as(&mut state, Actor::Leader(NodeId(1)), batch);
    assert_eq!(state.networks().count(), 0);
}

#[test]
fn a_network_does_not_avoid_the_changes_of_operators() {
    let mut state = allowed_with_networks();
    declare_ports(&mut state, "22,445");
    edit(&mut state, Kind::Resource, "nas", &json!({ "privatePorts": { "445/tcp": null } }));
    assert!(declare(&mut state, "private-resources", &host_with("*")).contains("would be a network"));
    assert_eq!(nas(&state)["network"], Value::Null);

    let mut state = allowed_with_networks();
    declare_ports(&mut state, "*");
    edit(&mut state, Kind::Resource, "nas", &json!({ "access": { "signIn": { "secondFactor": true } } }));
    declare_ports(&mut state, "1-100");
    assert_eq!(nas(&state)["network"]["ports"], json!(["1-100/tcp"]));
    assert_eq!(nas(&state)["access"]["signIn"]["secondFactor"], true);

    // The next declaration would undo this change.
    let mut narrowed = nas(&state);
    narrowed["network"]["ports"] = json!(["22/tcp"]);
    let mut batch = Batch::default();
    put(&mut batch, &state, &find(&state, Kind::Resource, "nas"), &narrowed);
    assert_eq!(restriction::record_changes(&state, &mut batch).expect_err("refused").field, "network");
}

#[test]
fn a_manifest_names_the_site_of_a_network_and_warns_about_its_connector() {
    let network = json!({ "site": "b", "addresses": "10.0.0.0/24", "ports": ["22/tcp"], "included_targets": ["10.0.0.7:22"] });
    let lan = json!({ "host": NAS, "access": { "sign_in": { "members": true } }, "network": network });
    let document = json!({ "version": 1, "manifest": "m2", "org": "acme", "resources": { "lan": lan } });
    let plan = |state: &ClusterState, document: &Value| {
        let read = Manifest::read(document).expect("valid");
        let root = Principal::operator("root");
        manifest::plan(state, &read, &root, PlanOptions::default(), &PlainHashes).expect("a plan")
    };
    let first = plan(&cluster(), &document);
    assert!(first.warnings.concat().contains("site b runs pangolin-connector"), "{:?}", first.warnings);
    let exported = manifest::export(&first.after, &slug("acme"), Some(&slug("m2"))).expect("a document");
    assert_eq!(exported["resources"]["lan"]["network"], network);
    let second = plan(&first.after, &exported);
    assert!(second.changes.is_empty() && second.warnings.is_empty(), "{:?}", second.changes);
}
