//! `pangolinctl proxy`.

use clap::Subcommand;
use ipnet::IpNet;
use pangolin_core::{model::routing::ClientSource, values::typed::network};
use pangolin_wire::{
    ProxyList, RemoveProxy, TrustProxy,
    endpoints::{GetProxies, PostProxy, PostProxyRemove},
};

use crate::{
    failure::Failure,
    print::{self, cell},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Trust the proxies in a network to send the client's address
    Trust {
        /// Network such as 203.0.113.0/24, or an address
        #[arg(value_parser = network)]
        network: IpNet,
        /// Where the proxies send the client's address: in the X-Forwarded-For header, or with the PROXY protocol
        #[arg(long, value_name = "x-forwarded-for|proxy-protocol")]
        source: ClientSource,
    },
    /// List the networks of trusted proxies
    List,
    /// Stop trusting the proxies in a network
    Remove {
        /// Network such as 203.0.113.0/24, or an address
        #[arg(value_parser = network)]
        network: IpNet,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Trust { network, source } => {
            session.done(&session.send(PostProxy, &TrustProxy { network, source }).await?)
        }
        Verb::List => session.show(&session.call(GetProxies).await?, |list: ProxyList| {
            let rows = list.proxies.iter().map(|proxy| [cell(proxy.network), cell(proxy.source)]);
            print::table(["NETWORK", "CLIENT ADDRESS FROM"], rows)
        }),
        Verb::Remove { network } => {
            session.done(&session.send(PostProxyRemove, &RemoveProxy { network }).await?)
        }
    }
}
