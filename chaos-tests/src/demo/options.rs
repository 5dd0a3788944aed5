//! Options of the demo.

/// Options of the demo.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct DemoOptions {
    /// Kill nodes automatically, and print the figures as one line of JSON
    #[arg(long)]
    pub check: bool,
    /// First of five consecutive ports that every node uses on its own address [default: 8443, 8080, 5353, 7420 and 51820;
    /// free ports if one of them is in use, or with --check]
    #[arg(long)]
    pub base_port: Option<u16>,
    /// Use neither Postgres nor Valkey, even if they are installed
    #[arg(long)]
    pub no_services: bool,
    /// Start only one site: without the link to the dashboard, sample data and sample requests
    #[arg(long)]
    pub no_dashboard: bool,
    /// Open a tunnel to every node, as connectors do by default. Otherwise, one node uses a relay
    #[arg(long, conflicts_with = "check")]
    pub all_tunnels: bool,
    /// Log filter of the nodes, as for tracing [default: messages for operators]
    #[arg(long)]
    pub log: Option<String>,
}
