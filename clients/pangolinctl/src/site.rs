//! `pangolinctl site`.

use std::time::Duration;

use clap::Subcommand;
use ipnet::Ipv4Net;
use pangolin_core::{
    NodeId, SiteId, Slug,
    edit::harms::HarmCode,
    model::{Kind, record::Method},
};
use pangolin_wire::{
    Address, AddressTest, ChangeSiteSecret, ClientResponse, CreateInvitation, CreateSite, CreatedInvitation,
    CreatedSite, SetLocal, SetSiteRegion, Site, SiteContainers, SiteList, TestAddress, UpdateSite,
    allow_network_options,
    endpoints::{
        GetSite, GetSiteContainers, GetSites, PostSite, PostSiteLocal, PostSiteRegion, PostSiteSecret,
        PostSiteTest, PutInvitation, PutSite, SiteSecretQuery,
    },
    random_id, random_secret,
};

use crate::{
    args::duration,
    confirm::Confirmation,
    failure::Failure,
    names,
    print::{self, cell, list, or_dash, yes},
    publish::network,
    session::Session,
    settings::{self, Options},
    site_blueprints,
    site_connectors::{self, ConnectorVerb, InvitationVerb},
    usage,
};

/// How to get the file `ca.pem` of the commands.
const CA_FILE: &str =
    "\nca.pem is the output of `pangolinctl ca` on a node: the cluster has no public certificate yet.\n";

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl site list                              all sites
  pangolinctl site test home http://10.0.0.5:8080    test whether the connector reaches an address
  pangolinctl site create office                     add a site, and print how to connect it
  pangolinctl site invite home --spare               install a second connector as a spare

A site is a private network. Its connector is the program there that keeps tunnels to the nodes.")]
pub(crate) enum Verb {
    /// Create a site, and print the commands for its connector
    Create {
        /// Display name
        name: String,
        /// Short name [default: created from the display name]
        #[arg(long)]
        nice_id: Option<Slug>,
        /// Whether the site gets tunnels [default: true]
        #[arg(long, value_name = "true|false")]
        enabled: Option<bool>,
    },
    /// List the sites
    List,
    /// Show a site
    Show {
        /// Id, short name or ORG/SHORT-NAME
        site: String,
    },
    /// Change a site
    #[command(arg = crate::pending::option())]
    Update {
        /// Id, short name or ORG/SHORT-NAME
        site: String,
        #[command(flatten)]
        options: Options<UpdateSite>,
    },
    /// Let nodes connect to the targets of a site directly, without a connector. Only administrators of the cluster can do
    /// this, because targets can also be services on the loopback addresses of a node
    #[command(group = clap::ArgGroup::new("who").required(true).args(["nodes", "every_node", "off"]))]
    Local {
        /// Id, short name or ORG/SHORT-NAME
        site: String,
        /// Node that can reach the targets (can be repeated). Other nodes use a relay through it
        #[arg(long = "node", value_name = "NODE")]
        nodes: Vec<String>,
        /// Every node can reach the targets
        #[arg(long)]
        every_node: bool,
        /// Use the connector of the site again
        #[arg(long)]
        off: bool,
    },
    /// Set the region of a site. Nodes in the same region (`node.region`) are preferred for its tunnels
    #[command(group = clap::ArgGroup::new("where").required(true).args(["region", "none"]))]
    Region {
        /// Id, short name or ORG/SHORT-NAME
        site: String,
        /// Region, as in the nodes' setting node.region
        region: Option<Slug>,
        /// Remove the region
        #[arg(long)]
        none: bool,
    },
    /// Set what a site can publish with blueprints and Docker labels. This deletes the site's resources that its
    /// permission no longer covers
    Blueprints(site_blueprints::Args),
    /// Let a site manage existing resources with its blueprint or labels, for example after an import. They stay published,
    /// and keep their protection
    HandOver(site_blueprints::HandOverArgs),
    /// List the containers next to the connector of a site, with their addresses for `publish --to`
    Containers {
        /// Id, short name or ORG/SHORT-NAME
        site: String,
    },
    /// Test whether the connector of a site can connect to an address. Fails if it can't, or if there was no test
    Test {
        /// Id, short name or ORG/SHORT-NAME
        site: String,
        /// Address, as for `publish --to`
        #[arg(value_parser = Address::with_any_method)]
        address: Address,
    },
    /// Print an invitation, and the line that installs a connector with it. It works once. For a site that is online, add
    /// --spare, --replace or --upgrade
    Invite {
        /// Id, short name or ORG/SHORT-NAME
        site: String,
        /// Lifetime of the invitation
        #[arg(long, default_value = "1d", value_parser = duration, value_name = "TIME")]
        ttl: Duration,
        /// Add a connector that waits, and takes over if the current one fails
        #[arg(long)]
        spare: bool,
        /// The new connector replaces all others of the site
        #[arg(long, conflicts_with = "spare")]
        replace: bool,
        /// Print a line that only upgrades an installed connector, and can't connect a host
        #[arg(long, conflicts_with_all = ["spare", "replace", "allow_network"])]
        upgrade: bool,
        /// Allow this network in the line, which also allows the published networks of the site (can be repeated)
        #[arg(long, value_name = "NETWORK", value_parser = network::addresses)]
        allow_network: Vec<Ipv4Net>,
    },
    /// List or revoke the open invitations for connectors
    #[command(subcommand)]
    Invitation(InvitationVerb),
    /// List or revoke single connectors and spares
    #[command(subcommand)]
    Connector(ConnectorVerb),
    /// Replace the secret of a site's connector. The previous secret and all invitations stop working when the new one
    /// has been printed
    Secret {
        /// Id, short name or ORG/SHORT-NAME
        site: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { name, nice_id, enabled } => {
            // The credentials are created here, so that they are not lost if the response is lost.
            let newt_id = Some(random_id());
            let secret = Some(random_secret());
            let request = CreateSite { name, kind: None, nice_id, newt_id, secret, enabled };
            let org = names::the_org(session).await?;
            let mut answer = session.send(PutSite(org), &request).await?;
            let created: CreatedSite = session.parse(&answer)?;
            let invitation = invite(session, created.site.site_id).await;
            if let Some(invitation) = &invitation {
                answer.data["invitation"] = invitation.invitation.as_str().into();
                answer.data["installCommand"] = invitation.install_command.clone().into();
            }
            credentials(session, &answer, invitation.as_ref())
        }
        Verb::List => {
            let org = names::the_org(session).await?;
            let sites = session.call(GetSites(org)).await?;
            let node_name = names::of_nodes(session).await;
            session.show(&sites, |sites: SiteList| {
                let rows = sites.sites.iter().map(|site| {
                    [
                        cell(site.site_id),
                        cell(&site.nice_id),
                        cell(&site.name),
                        cell(yes(site.enabled)),
                        cell(site.address),
                        cell(or_dash(site.connector.as_ref().map(|connector| &connector.version))),
                        cell(or_dash(site.home.map(&node_name))),
                    ]
                });
                print::table(["ID", "SITE", "NAME", "ENABLED", "ADDRESS", "CONNECTOR", "HOME"], rows)
            })
        }
        Verb::Show { site } => {
            let id = names::site(session, &site).await?;
            let site = session.call(GetSite(id)).await?;
            let node_name = names::of_nodes(session).await;
            let live = LiveFacts {
                hosts: site_connectors::hosts_line(session, &session.parse(&site)?).await,
                paths: usage::paths_line(session, id).await,
                traffic: usage::traffic_line(session, None, Some(id)).await,
            };
            session.show(&site, |shown: Site| show(&shown, &site.data, &node_name, live))
        }
        Verb::Update { site, options } => {
            let id = names::site(session, &site).await?;
            session.done(&session.send(PostSite(id), &options.body(session).await?).await?)
        }
        Verb::Local { site, nodes, every_node: _, off } => {
            let id = names::site(session, &site).await?;
            let mut ids = Vec::new();
            for node in &nodes {
                ids.push(names::node(session, node).await?);
            }
            let request = SetLocal { nodes: (!off).then_some(ids) };
            session.done(&session.send(PostSiteLocal(id), &request).await?)
        }
        Verb::Region { site, region, none: _ } => {
            let id = names::site(session, &site).await?;
            session.done(&session.send(PostSiteRegion(id), &SetSiteRegion { region }).await?)
        }
        Verb::Blueprints(args) => site_blueprints::run(session, args).await,
        Verb::HandOver(args) => site_blueprints::hand_over(session, args).await,
        Verb::Containers { site } => list_containers(session, names::site(session, &site).await?).await,
        Verb::Test { site, address } => {
            test_address(session, names::site(session, &site).await?, address).await
        }
        Verb::Invite { site, ttl, spare, replace, upgrade, allow_network } => {
            if replace {
                session.accept([HarmCode::ConnectorReplaced.as_str()]);
            }
            let request = CreateInvitation {
                lifetime_seconds: Some(ttl.as_secs()),
                spare: spare.then_some(true),
                upgrade,
            };
            print_invitation(session, names::site(session, &site).await?, &request, &allow_network).await
        }
        Verb::Invitation(InvitationVerb::List { site }) => {
            site_connectors::list_invitations(session, site).await
        }
        Verb::Connector(ConnectorVerb::List { site }) => {
            site_connectors::list_connectors(session, site).await
        }
        Verb::Secret { site, confirmation } => {
            let id = names::site(session, &site).await?;
            confirmation.ask(&format!(
                "replace the secret of the site {site}; its connector will need the new one"
            ))?;
            let request = ChangeSiteSecret { secret: Some(random_secret()) };
            // The secret is activated only after it was printed.
            let inactive = SiteSecretQuery { inactive: Some(true) };
            credentials(
                session,
                &session.request(PostSiteSecret(id), &inactive, &request, None).await?,
                None,
            )?;
            session.send(PostSiteSecret(id), &request).await.map(drop).inspect_err(|failure| {
                print::remark(match failure.is("postgres_unconfirmed") {
                    true => "The secret above is active.",
                    false => "The secret above might not be active: if it is rejected, use the previous one.",
                });
            })
        }
    }
}

/// The lines of `site show` that come from further requests.
struct LiveFacts {
    hosts: String,
    paths: String,
    traffic: String,
}

fn show(
    site: &Site,
    response: &serde_json::Value,
    node_name: &impl Fn(NodeId) -> String,
    LiveFacts { hosts, paths, traffic }: LiveFacts,
) -> String {
    let named = |nodes: &[NodeId]| list(&nodes.iter().copied().map(node_name).collect::<Vec<_>>());
    let reached_by = match site.local.as_deref() {
        None => "its connector".to_owned(),
        Some([]) => "every node itself".to_owned(),
        Some([node]) => format!("node {} itself", node_name(*node)),
        Some(nodes) => format!("nodes {} themselves", named(nodes)),
    };
    let connector = site.connector.as_ref().map_or_else(
        || "never connected".to_owned(),
        |connector| {
            let homes = if connector.multi_homed { "tunnels to several nodes" } else { "one tunnel" };
            format!("{}, {homes}, since {}", connector.version, print::moment(connector.since))
        },
    );
    let facts = [
        ("site", format!("{}/{} (id {})", site.org_id, site.nice_id, site.site_id)),
        ("name", site.name.clone()),
        ("enabled", yes(site.enabled).to_owned()),
        ("address", site.address.to_string()),
        ("connector id", site.newt_id.clone()),
        ("connector", connector),
        ("hosts", hosts),
        ("home", or_dash(site.home.map(node_name))),
        ("standbys", named(&site.standbys)),
        ("reached by", reached_by),
        ("blueprints", site.blueprint_permission().map_or_else(|| "off".to_owned(), |all| all.to_string())),
        ("paths", paths),
        ("traffic", traffic),
        ("created", print::moment(site.created_at)),
    ];
    settings::show(Kind::Site, response, facts, &[]) + &site_blueprints::warnings(site)
}

async fn list_containers(session: &Session, site: SiteId) -> Result<(), Failure> {
    let answer = session.call(GetSiteContainers(site)).await?;
    if let SiteContainers { unavailable: Some(reason), .. } = session.parse(&answer)? {
        return Err(Failure::new(reason));
    }
    session.show(&answer, |list: SiteContainers| {
        let rows = list.ports.iter().map(|port| {
            [
                cell(&port.container),
                cell(port.port),
                cell(port.address.as_deref().unwrap_or("none: publish the port, or share a network")),
            ]
        });
        print::table(["CONTAINER", "PORT", "ADDRESS"], rows)
    })
}

async fn test_address(session: &Session, site: SiteId, address: Address) -> Result<(), Failure> {
    if address.method == Method::Udp {
        return Err(Failure::new("UDP has no connections, so only TCP addresses can be tested"));
    }
    let answer =
        session.send(PostSiteTest(site), &TestAddress { ip: address.host, port: address.port }).await?;
    match session.parse(&answer)? {
        AddressTest { reachable: Some(true), .. } => session.show(&answer, |test: AddressTest| test.text),
        AddressTest { text, .. } => Err(Failure::new(text)),
    }
}

/// Only the invitation is written to stdout, for scripts.
async fn print_invitation(
    session: &Session,
    id: SiteId,
    request: &CreateInvitation,
    allowed: &[Ipv4Net],
) -> Result<(), Failure> {
    let mut answer = session.send(PutInvitation(id), request).await?;
    if !allowed.is_empty() {
        let CreatedInvitation { install_command, networks, .. } = session.parse_exact(&answer)?;
        let more =
            Vec::from_iter(allowed.iter().map(Ipv4Net::to_string).filter(|new| !networks.contains(new)));
        answer.data["installCommand"] =
            install_command.map(|line| line + &allow_network_options(&more)).into();
        answer.data["networks"] = [networks, more].concat().into();
    }
    session.show(&answer, |created: CreatedInvitation| created.invitation)?;
    if session.is_json() {
        return Ok(());
    }
    let created: CreatedInvitation = session.parse(&answer)?;
    print::remark(&match (request.upgrade, &created.install_command) {
        (true, Some(line)) => format!(
            "\nRun this on the connector's host:\n\n{line}\n\nFor Docker or Podman, add --container or --compose. It works until {}.",
            print::moment(created.expires_at)
        ),
        (true, None) => {
            "\nThe nodes have no package of the connector: see `pangolinctl package list`.".to_owned()
        }
        _ if request.spare.is_some() => {
            format!(
                "\n{}\nThe new connector waits, and takes over if the current one fails.\n\
                 If an application has a list of trusted proxies, add the new host to it. To print the list, run \
                 `pangolinctl publish NAME --app APP`.",
                instructions(&created)
            )
        }
        _ => format!("\n{}", instructions(&created)),
    });
    Ok(())
}

/// Returns how to use an invitation.
pub(crate) fn instructions(
    CreatedInvitation { invitation, install_command, networks, expires_at, .. }: &CreatedInvitation,
) -> String {
    let start = match install_command {
        Some(line) => format!(
            "Run this on a Linux host in the private network:\n\n{line}\n\n\
             For Docker or Podman, add --container or --compose. If the host already has the connector:"
        ),
        None => "Run this in the private network, on a host with the package pangolin-connector:".to_owned(),
    };
    let options = allow_network_options(networks);
    let consent = match networks.is_empty() {
        true => "",
        false => {
            " With --allow-network, the connector lets people in the VPN reach the hosts of that network."
        }
    };
    format!(
        "{start}\n\n  sudo pangolin-connector install {invitation}{options}\n\nIt works once, until {}.{consent}",
        print::moment(*expires_at)
    )
}

/// Creates an invitation for a site. Returns none if this fails, for example during an upgrade.
async fn invite(session: &Session, site: SiteId) -> Option<CreatedInvitation> {
    let request = CreateInvitation::default();
    let answer = session.send(PutInvitation(site), &request).await.ok()?;
    session.parse(&answer).ok()
}

/// Prints the credentials of a connector and the commands that use them.
fn credentials(
    session: &Session,
    answer: &ClientResponse,
    invitation: Option<&CreatedInvitation>,
) -> Result<(), Failure> {
    session.show(answer, |created: CreatedSite| {
        let CreatedSite { site, secret, endpoint, internal_certificate } = created;
        let id = &site.newt_id;
        let secret = secret.unwrap_or_else(|| "SECRET".to_owned());
        let [newt_ca, ca, remark] = match internal_certificate {
            true => ["SSL_CERT_FILE=ca.pem ", " --ca-file ca.pem", CA_FILE],
            false => [""; 3],
        };
        let commands = invitation.map(|invitation| {
            format!(
                "{} Or connect a Newt:\n\n  \
                 {newt_ca}newt --endpoint {endpoint} --id {id} --secret {secret} --disable-clients\n\n",
                instructions(invitation)
            )
        });
        let facts = print::pairs([
            ("site", format!("{}/{} (id {})", site.org_id, site.nice_id, site.site_id)),
            ("address", site.address.to_string()),
            ("id", id.clone()),
            ("secret", format!("{secret}   (shown only once)")),
            ("endpoint", endpoint.clone()),
        ]);
        let file = format!("{}.secret", site.nice_id);
        format!(
            "{}{facts}\n\nTo use the id and the secret, run this in the private network:\n\n  \
             (umask 077; printf %s '{secret}' > {file})\n  \
             pangolin-connector --id {id} --secret-file {file} --endpoint {endpoint}{ca}\n{remark}",
            commands.unwrap_or_default()
        )
    })
}
