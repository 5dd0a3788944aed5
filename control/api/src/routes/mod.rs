//! The routes of the API. Each file contains the handlers for one kind of object, and converts these objects to JSON.

mod access;
mod access_explain;
mod access_key;
mod access_people;
mod access_report;
mod access_rules;
mod access_warnings;
mod account;
mod admissions;
mod alerts;
mod backup;
mod backup_bucket;
mod bans;
mod blueprints;
mod certificate;
mod cluster;
mod connectors;
mod control_host;
mod credentials;
mod crowdsec;
mod databases;
mod deadlines;
mod device;
mod dns;
mod dns_providers;
mod domain;
mod floating;
mod heartbeat;
mod identity;
mod import;
mod inquiries;
mod key;
mod keyring;
mod known_applications;
mod locations;
mod mail;
pub(crate) mod manifest;
pub(crate) mod member;
mod network;
mod node;
mod node_conditions;
mod oidc;
mod oidc_keys;
mod org;
mod org_rule_list;
mod org_rules;
pub(crate) mod pangolin;
mod patch;
mod paused;
mod person;
mod problems;
mod publish;
mod reach;
mod requests;
mod resource;
mod resource_batch;
mod resource_order;
mod resource_rename;
mod resource_search;
mod restore_point;
mod role;
mod routing;
mod services;
mod sessions;
mod settings;
mod sign_out;
mod signing;
mod site;
mod site_status;
pub(crate) mod status_page;
mod summaries;
mod target;
mod time;
mod token;
mod traffic;
mod tunnels;
mod uptime;
mod usage;
mod user;
mod verdict;
mod visitor_pages;
mod visits;
mod vpn;
mod vpn_routes;
mod ways_in;
mod what_if;
mod whoami;
mod why;

use std::sync::Arc;

use pangolin_raft::Cluster;

pub use self::access_warnings::blocked_methods;
pub(crate) use self::{access::now, what_if::Forecasts};
use crate::{
    call::App,
    node_port::NodePort,
    route_table::{RouteTable, Routes},
};

/// Creates all routes.
pub(crate) fn create_table(cluster: Cluster, node: Arc<dyn NodePort>) -> RouteTable {
    let mut routes = Routes::default();
    let modules: [fn(&mut Routes); _] = [
        cluster::routes,
        control_host::routes,
        time::routes,
        token::routes,
        backup::routes,
        backup_bucket::routes,
        node::routes,
        node_conditions::routes,
        org::routes,
        org_rule_list::routes,
        org_rules::routes,
        user::routes,
        member::routes,
        status_page::routes,
        person::routes,
        role::routes,
        summaries::routes,
        key::routes,
        keyring::routes,
        site::routes,
        site_status::routes,
        connectors::routes,
        domain::routes,
        resource::routes,
        resource_batch::routes,
        resource_search::routes,
        visitor_pages::routes,
        pangolin::routes,
        target::routes,
        dns::routes,
        locations::routes,
        signing::routes,
        what_if::routes,
        whoami::routes,
        why::routes,
        problems::routes,
        certificate::routes,
        traffic::routes,
        requests::routes,
        usage::routes,
        uptime::routes,
        visits::routes,
        tunnels::routes,
        inquiries::routes,
        known_applications::routes,
        routing::routes,
        access::routes,
        access_explain::routes,
        access_report::routes,
        access_key::routes,
        oidc::routes,
        oidc_keys::routes,
        admissions::routes,
        bans::routes,
        blueprints::routes,
        account::routes,
        sessions::routes,
        sign_out::routes,
        alerts::routes,
        heartbeat::routes,
        crowdsec::routes,
        dns_providers::routes,
        device::routes,
        vpn::routes,
        network::routes,
        floating::routes,
        paused::routes,
        identity::routes,
        mail::routes,
        import::routes,
        manifest::routes,
        deadlines::routes,
        services::routes,
        databases::routes,
        settings::routes,
    ];
    for add_routes in modules {
        add_routes(&mut routes);
    }
    let (turns, staging, forecasts) = Default::default();
    RouteTable::new(
        App {
            cluster,
            node,
            turns,
            unshown: Default::default(),
            staging,
            forecasts,
            status_pages: Default::default(),
            mailed: Default::default(),
        },
        routes,
    )
}
