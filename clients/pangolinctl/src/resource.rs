//! `pangolinctl resource`.

use clap::Subcommand;
use pangolin_core::{
    model::{
        Kind,
        routing::{HeaderField, PathMatch, PathRule},
    },
    values::listed,
};
use pangolin_wire::{
    Redirect, RemoveRedirect, Resource, SetHeaders, SetRedirect, UpdateResource, UpdateResources,
    endpoints::{
        DeleteResource, GetResource, PostHeaders, PostRedirect, PostRedirectRemove, PostResource,
        PostResources,
    },
};

use crate::{
    confirm::Confirmation,
    failure::Failure,
    maintenance, names,
    print::{self, list, or_dash},
    publish::network,
    session::Session,
    settings::{self, Options},
    usage,
};

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl resource list                                all published names
  pangolinctl resource show wiki                           the details of one
  pangolinctl resource maintenance wiki --on --end 30m     show a maintenance page for 30 minutes
  pangolinctl resource rename wiki docs.lab.example.com    change its host name

A resource is a published application. To add one, use `pangolinctl publish`.")]
pub(crate) enum Verb {
    /// Show a resource
    Show {
        /// Id, host, short name or ORG/SHORT-NAME
        resource: String,
    },
    /// Change a resource
    #[command(arg = crate::pending::option())]
    Update {
        /// Id, host, short name or ORG/SHORT-NAME
        resource: String,
        #[command(flatten)]
        options: Options<UpdateResource>,
    },
    /// Set header fields in requests to the targets, or in responses to clients
    ///
    /// The given fields replace all fields that were set for requests or for responses before. To remove a field from
    /// the message, set it to an empty value: 'Server:'. To delete all rules, use ''.
    #[command(arg = crate::pending::option())]
    Headers {
        /// Id, host, short name or ORG/SHORT-NAME
        resource: String,
        /// Set this field in requests, such as 'X-Env: prod' (can be repeated)
        #[arg(long, value_name = "NAME: VALUE", required_unless_present = "response")]
        request: Option<Vec<String>>,
        /// Set this field in responses, such as 'X-Frame-Options: DENY' (can be repeated)
        #[arg(long, value_name = "NAME: VALUE")]
        response: Option<Vec<String>>,
    },
    /// Redirect all requests, or those with a path, to another address
    #[command(arg = crate::pending::option())]
    Redirect {
        /// Id, host, short name or ORG/SHORT-NAME
        resource: String,
        /// Address such as https://www.example.com/, or a path on the same host
        #[arg(required_unless_present = "remove")]
        to: Option<String>,
        /// Redirect only requests with this path
        #[arg(long)]
        path: Option<String>,
        /// exact: only this path; prefix: also all paths below it [default: prefix]
        #[arg(long, value_name = "exact|prefix")]
        path_match: Option<PathMatch>,
        /// HTTP status: 301 and 308 are permanent, 302 and 307 temporary; 307 and 308 keep the method [default: 302]
        #[arg(long)]
        status: Option<u16>,
        /// Append the rest of the path and the query
        #[arg(long)]
        keep_path: bool,
        /// Delete the redirect of this path
        #[arg(long, conflicts_with_all = ["to", "status", "keep_path"])]
        remove: bool,
    },
    /// Show visitors a maintenance page: now, at a planned time, on a schedule, or whenever no target works
    ///
    /// Without options, this shows the settings. --on, --off and --start replace earlier times. Only --repeat changes the
    /// schedule.
    Maintenance(maintenance::Options),
    /// Enable, disable or delete several resources of one organisation as one change
    Batch {
        /// Ids, hosts, short names or ORG/SHORT-NAME
        #[arg(required = true, value_name = "RESOURCE")]
        resources: Vec<String>,
        /// Whether the resources are published
        #[arg(long, value_name = "true|false", required_unless_present = "delete")]
        enabled: Option<bool>,
        /// Delete the resources and their targets
        #[arg(long, conflicts_with = "enabled")]
        delete: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete a resource and its targets
    Delete {
        /// Id, host, short name or ORG/SHORT-NAME
        resource: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Returns the fields of options such as `X-Env: prod`.
fn header_fields(options: &[String]) -> Result<Vec<HeaderField>, Failure> {
    let field = |option: &String| {
        let (name, value) = option
            .split_once(':')
            .ok_or_else(|| Failure::usage(format!("invalid header field {option:?}: use NAME: VALUE")))?;
        HeaderField::new(name, value).map_err(|error| Failure::usage(error.to_string()))
    };
    options.iter().filter(|option| !option.is_empty()).map(field).collect()
}

fn fields(fields: &[HeaderField]) -> String {
    let fields = fields.iter().map(|field| format!("{}: {}", field.name, field.value));
    list(&fields.collect::<Vec<_>>())
}

fn redirect(redirect: &Redirect) -> String {
    let Redirect { path, path_match_type: kind, to, status, keep_path } = redirect;
    let kept = if *keep_path { ", with the path" } else { "" };
    format!("{} to {to} ({status}{kept})", PathRule { kind: *kind, path: path.clone() })
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Show { resource } => {
            let id = names::resource(session, &resource).await?;
            let traffic = usage::traffic_line(session, Some(id), None).await;
            let answer = session.call(GetResource(id)).await?;
            let mut further_rows = Vec::new();
            if answer.data["networkAddresses"].is_string() && !session.is_json() {
                let found = network::read(session, id).await?;
                session.warn(&found.warnings);
                further_rows = network::facts(&found);
            }
            further_rows.extend(crate::pending::rows(session, id).await);
            session.show(&answer, |resource: Resource| {
                let facts = [
                    (
                        "resource",
                        format!("{}/{} (id {})", resource.org_id, resource.nice_id, resource.resource_id),
                    ),
                    ("name", resource.name),
                    ("host", resource.full_domain.to_string()),
                    ("domain", resource.domain_id.to_string()),
                    ("subdomain", or_dash(resource.subdomain)),
                    ("access", print::word(resource.access)),
                    ("targets", list(&resource.target_ids)),
                    ("traffic", traffic),
                    ("maintenance", maintenance::describe(&resource.maintenance)),
                    ("ports", list(&resource.ports)),
                    ("private ports", list(&resource.private_ports)),
                    ("request headers", fields(&resource.request_headers)),
                    ("response headers", fields(&resource.response_headers)),
                    ("redirects", list(&resource.redirects.iter().map(redirect).collect::<Vec<_>>())),
                    ("created", print::moment(resource.created_at)),
                ];
                let shown = settings::show(Kind::Resource, &answer.data, facts, &["network"]);
                if further_rows.is_empty() {
                    shown
                } else {
                    format!("{shown}\n\n{}", print::pairs(further_rows))
                }
            })
        }
        Verb::Update { resource, options } => {
            let id = names::resource(session, &resource).await?;
            session.done(&session.send(PostResource(id), &options.body(session).await?).await?)
        }
        Verb::Headers { resource, request, response } => {
            let request_headers = request.map(|fields| header_fields(&fields)).transpose()?;
            let response_headers = response.map(|fields| header_fields(&fields)).transpose()?;
            let id = names::resource(session, &resource).await?;
            let request = SetHeaders { request_headers, response_headers };
            session.done(&session.send(PostHeaders(id), &request).await?)
        }
        Verb::Redirect { resource, to, path, path_match: path_match_type, status, keep_path, remove: _ } => {
            let id = names::resource(session, &resource).await?;
            let done = match to {
                Some(to) => {
                    let keep_path = Some(keep_path);
                    let request = SetRedirect { path, path_match_type, to, status, keep_path };
                    session.send(PostRedirect(id), &request).await?
                }
                None => {
                    let request = RemoveRedirect { path, path_match_type };
                    session.send(PostRedirectRemove(id), &request).await?
                }
            };
            session.done(&done)
        }
        Verb::Maintenance(options) => maintenance::run(session, options).await,
        Verb::Batch { resources, enabled, delete, confirmation } => {
            let request = UpdateResources { resource_ids: Vec::new(), enabled, delete };
            batch(session, &resources, request, &confirmation).await
        }
        Verb::Delete { resource, confirmation } => {
            let id = names::resource(session, &resource).await?;
            // The typed name can be an alias.
            let found: Resource = session.parse(&session.call(GetResource(id)).await?)?;
            let host = &found.full_domain;
            let aliases =
                listed(&found.aliases).map(|names| format!(", its other names {names},")).unwrap_or_default();
            confirmation.explain(session, &DeleteResource(id)).await;
            confirmation.ask_to_delete(&format!("delete the resource {host}{aliases} and its targets"))?;
            session.done(&session.call(DeleteResource(id)).await?)
        }
    }
}

/// Adds the resources with these names to a request, and sends it.
async fn batch(
    session: &Session,
    typed: &[String],
    mut request: UpdateResources,
    confirmation: &Confirmation,
) -> Result<(), Failure> {
    let mut found: Vec<Resource> = Vec::new();
    for name in typed {
        found.push(session.parse(&session.call(GetResource(names::resource(session, name).await?)).await?)?);
    }
    let first = found.first().ok_or_else(|| Failure::usage("name at least one resource"))?;
    if let Some(other) = found.iter().find(|other| other.org_id != first.org_id) {
        let reason =
            format!("{} and {} belong to different organisations", first.full_domain, other.full_domain);
        return Err(Failure::usage(reason).hint("Run the command once for each organisation."));
    }
    if request.delete {
        let hosts: Vec<&str> = found.iter().map(|resource| resource.full_domain.as_str()).collect();
        for resource in &found {
            confirmation.explain(session, &DeleteResource(resource.resource_id)).await;
        }
        confirmation
            .ask_to_delete(&format!("delete {}, with their other names and targets", hosts.join(", ")))?;
    }
    request.resource_ids = found.iter().map(|resource| resource.resource_id).collect();
    session.done(&session.send(PostResources(first.org_id.clone()), &request).await?)
}
