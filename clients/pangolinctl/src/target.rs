//! `pangolinctl target`.

use clap::{Args, Subcommand, ValueEnum};
use pangolin_core::{
    SiteId, TargetId,
    model::{
        TargetSpec, record,
        routing::{PathMatch, PathRule},
    },
    values::url_host,
};
use pangolin_wire::{
    ClientResponse, CreateTarget, SettingsChange, Target, TargetCondition, TargetList, TargetState,
    UpdateTarget,
    endpoints::{DeleteTarget, GetTarget, GetTargetSettings, GetTargets, PostTarget, PutTarget},
};

use crate::{
    confirm::Confirmation,
    failure::Failure,
    names,
    port::port_number,
    print::{self, cell, or_dash, yes},
    session::Session,
    target_check::{self, Check},
    target_tls::{TargetTls, verification},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Add a target to a resource: an address in the network of a site
    Create {
        /// Resource: id, host or short name
        #[arg(long)]
        resource: String,
        /// Site: id or short name
        #[arg(long)]
        site: String,
        /// Host name or IP address in the site's network
        #[arg(long, value_name = "HOST")]
        ip: String,
        /// Port of the target
        #[arg(long)]
        port: u16,
        /// Protocol for requests to the target
        #[arg(long, value_enum, default_value_t = Method::Http)]
        method: Method,
        /// Whether the target receives traffic [default: true]
        #[arg(long, value_name = "true|false")]
        enabled: Option<bool>,
        #[command(flatten)]
        check: Box<Check>,
        #[command(flatten)]
        share: Share,
        #[command(flatten)]
        routing: Routing,
    },
    /// List the targets of a resource
    List {
        /// Resource: id, host or short name
        #[arg(long)]
        resource: String,
    },
    /// Show a target
    Show {
        /// Id of the target
        id: TargetId,
    },
    /// Change a target
    Update {
        /// Id of the target
        id: TargetId,
        /// Move the target to this site: id or short name
        #[arg(long)]
        site: Option<String>,
        /// Host name or IP address in the site's network
        #[arg(long, value_name = "HOST")]
        ip: Option<String>,
        /// Port of the target
        #[arg(long)]
        port: Option<u16>,
        /// Protocol for requests to the target
        #[arg(long, value_enum)]
        method: Option<Method>,
        /// Whether the target receives traffic
        #[arg(long, value_name = "true|false")]
        enabled: Option<bool>,
        #[command(flatten)]
        check: Box<Check>,
        /// Disable the health checks
        #[arg(long, conflicts_with_all = [
            "health_path", "health_tcp", "health_interval", "health_timeout", "health_threshold"
        ])]
        no_health: bool,
        #[command(flatten)]
        share: Share,
        #[command(flatten)]
        routing: Routing,
    },
    /// Delete a target
    Delete {
        /// Id of the target
        id: TargetId,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// How much of the traffic a target gets.
#[derive(Debug, Args)]
pub(crate) struct Share {
    /// Share of the traffic, relative to the weights of the other targets: 1 to 256 [default: 1]
    #[arg(long)]
    weight: Option<u16>,
    /// Targets with priority 0 are used first. Targets with priority 1 are used only if all others before them are
    /// down, and so on [default: 0]
    #[arg(long)]
    priority: Option<u8>,
}

/// Which requests a target receives, and what is changed in them. An empty value removes a setting.
#[derive(Debug, Args)]
pub(crate) struct Routing {
    /// Send only requests with this path to the target, such as /api. An empty value removes the condition
    #[arg(long)]
    path: Option<String>,
    /// exact: only this path; prefix: also all paths below it [default: prefix]
    #[arg(long, value_name = "exact|prefix")]
    path_match: Option<PathMatch>,
    /// Replace the path with this one in requests to the target. / removes the prefix, an empty value keeps the path
    #[arg(long, value_name = "PATH")]
    rewrite_path: Option<String>,
    /// Put the path back into the redirects and cookies of the target, instead of the one from --rewrite-path
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    restore_prefix: Option<bool>,
    /// Send this Host header to the target. An empty value keeps the client's header
    #[arg(long, value_name = "HOST")]
    host_header: Option<String>,
    /// Send only the traffic of this open port to a tcp or udp target. An empty value removes the condition
    #[arg(long, value_name = "PORT", value_parser = public_port)]
    public_port: Option<serde_json::Value>,
    #[command(flatten)]
    tls: TargetTls,
}

impl Routing {
    /// The settings that have no field of their own in requests.
    fn settings(
        &self,
        site: Option<SiteId>,
        check: &Check,
    ) -> Result<Option<SettingsChange<TargetSpec>>, Failure> {
        let own = [
            ("siteId", site.map(|site| site.0.into())),
            ("restorePrefix", self.restore_prefix.map(Into::into)),
            ("healthRequest", check.request()),
            ("publicPort", self.public_port.clone()),
        ];
        Ok(SettingsChange::of(own.into_iter().chain(self.tls.settings()?)))
    }
}

/// Returns a port, or null for an empty value.
fn public_port(text: &str) -> Result<serde_json::Value, String> {
    let port = (!text.is_empty()).then(|| port_number(text)).transpose()?;
    Ok(port.into())
}

/// A setting of a new object.
fn given(value: Option<String>) -> Option<String> {
    value.filter(|value| !value.is_empty())
}

/// A change of a setting: an empty value removes it.
fn changed(value: Option<String>) -> Option<Option<String>> {
    value.map(|value| given(Some(value)))
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Method {
    /// HTTP/1.1 without TLS
    Http,
    /// HTTP over TLS
    Https,
    /// HTTP/2 without TLS
    H2c,
    /// TCP connections, for a port (`pangolinctl port open`)
    Tcp,
    /// UDP datagrams, for a port
    Udp,
}

impl From<Method> for record::Method {
    fn from(method: Method) -> Self {
        match method {
            Method::Http => Self::Http,
            Method::Https => Self::Https,
            Method::H2c => Self::H2c,
            Method::Tcp => Self::Tcp,
            Method::Udp => Self::Udp,
        }
    }
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { resource, site, ip, port, method, enabled, check, share, routing } => {
            let health_check = check.create()?;
            routing.tls.check_for_unverified_target()?;
            let resource = names::resource(session, &resource).await?;
            let site_id = names::site(session, &site).await?;
            let Share { weight, priority } = share;
            let method = Some(method.into());
            let request = CreateTarget {
                site_id,
                ip,
                port,
                method,
                health_check,
                enabled,
                weight,
                priority,
                settings: routing.settings(None, &check)?,
                path: given(routing.path),
                path_match_type: routing.path_match,
                rewrite_path: given(routing.rewrite_path),
                host_header: given(routing.host_header),
                tls_server_name: routing.tls.server_name().flatten(),
            };
            session.done(&session.send(PutTarget(resource), &request).await?)
        }
        Verb::List { resource } => {
            let id = names::resource(session, &resource).await?;
            let listed = session.call(GetTargets(id)).await?;
            let sites = session.parse::<TargetList>(&listed).into_iter().flat_map(|list| list.targets);
            let site_name = names::of_sites(session, sites.map(|target| target.site_id).collect()).await;
            session.show(&listed, |targets: TargetList| {
                let rows = targets.targets.iter().map(|target| {
                    [
                        cell(target.target_id),
                        cell(site_name(target.site_id)),
                        cell(print::word(target.method)),
                        cell(format!("{}:{}", url_host(&target.ip), target.port)),
                        cell(target.weight),
                        cell(target.priority),
                        cell(path(target)),
                        cell(target_check::describe(target)),
                        state_cell(target),
                        cell(target.state.as_ref().map_or("-", |state| state.reason.as_str())),
                    ]
                });
                let headings = [
                    "ID",
                    "SITE",
                    "METHOD",
                    "ADDRESS",
                    "WEIGHT",
                    "PRIORITY",
                    "PATH",
                    "HEALTH CHECK",
                    "STATE",
                    "REASON",
                ];
                print::table(headings, rows)
            })
        }
        Verb::Show { id } => {
            let (shown, settings) = (shown(session, id).await?, settings(session, id).await);
            let note = match settings["restorePrefix"] == true {
                true => " (the prefix is restored in redirects and cookies)",
                false => "",
            };
            let site = session.parse::<Target>(&shown).map(|target| target.site_id);
            let site_name = names::of_sites(session, site.into_iter().collect()).await;
            session.show(&shown, |target: Target| {
                print::pairs([
                    ("target", target.target_id.to_string()),
                    ("resource", target.resource_id.to_string()),
                    ("site", site_name(target.site_id)),
                    ("method", print::word(target.method)),
                    ("address", format!("{}:{}", url_host(&target.ip), target.port)),
                    ("tunnel port", target.internal_port.to_string()),
                    ("enabled", yes(target.enabled).to_owned()),
                    ("health check", target_check::describe(&target)),
                    ("weight", target.weight.to_string()),
                    ("priority", target.priority.to_string()),
                    ("path", path(&target)),
                    ("rewritten to", or_dash(target.rewrite_path) + note),
                    ("Host header", or_dash(target.host_header)),
                    ("TLS server name", or_dash(target.tls_server_name)),
                    ("TLS certificate", verification(target.method, &settings)),
                    ("state", target.state.as_ref().map_or_else(|| "-".to_owned(), describe_state)),
                ])
            })
        }
        Verb::Update { id, site, ip, port, method, enabled, check, no_health, share, routing } => {
            names::target(session, id).await?;
            let site = match site {
                Some(site) => Some(names::site(session, &site).await?),
                None => None,
            };
            let health_check = if no_health { Some(None) } else { check.update().map(Some) };
            let (method, Share { weight, priority }) = (method.map(Into::into), share);
            let update = UpdateTarget {
                ip,
                port,
                method,
                enabled,
                health_check,
                weight,
                priority,
                settings: routing.settings(site, &check)?,
                path: changed(routing.path),
                path_match_type: routing.path_match,
                rewrite_path: changed(routing.rewrite_path),
                host_header: changed(routing.host_header),
                tls_server_name: routing.tls.server_name(),
            };
            session.done(&session.send(PostTarget(id), &update).await?)
        }
        Verb::Delete { id, confirmation } => {
            names::target(session, id).await?;
            confirmation.ask(&format!("delete the target {id}"))?;
            session.done(&session.call(DeleteTarget(id)).await?)
        }
    }
}

async fn shown(session: &Session, id: TargetId) -> Result<ClientResponse, Failure> {
    names::target(session, id).await?;
    session.call(GetTarget(id)).await
}

/// Returns all settings of a target, or null: nodes of version 0.2 don't have this request.
async fn settings(session: &Session, id: TargetId) -> serde_json::Value {
    session.call(GetTargetSettings(id)).await.map(|response| response.data).unwrap_or_default()
}

fn state_cell(target: &Target) -> comfy_table::Cell {
    match &target.state {
        None => cell("-"),
        Some(state) => {
            let good = matches!(state.standing, TargetCondition::Healthy | TargetCondition::Unknown);
            print::state(print::word(state.standing), good)
        }
    }
}

fn describe_state(state: &TargetState) -> String {
    format!("{}: {}", print::word(state.standing), state.reason)
}

fn path(target: &Target) -> String {
    let rule = target.path.clone().zip(target.path_match_type);
    let port = target.public_port.map(|port| format!("port {port}"));
    port.unwrap_or_else(|| or_dash(rule.map(|(path, kind)| PathRule { kind, path })))
}
