//! Explains what happens to a request.

use std::net::IpAddr;

use clap::{Args, ValueEnum};
use pangolin_wire::{
    AccessExplanation, Moment,
    endpoints::{ExplainQuery, GetAccessExplanation},
    local_clock::{future_or_past_time, now},
};

use crate::{failure::Failure, names, print, session::Session};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl access explain wiki --from 203.0.113.7
  pangolinctl access explain wiki --from 203.0.113.7 --path /admin --pin --at 18:00
  pangolinctl access explain wiki --from 203.0.113.7 --client program --key ID
  pangolinctl access explain wiki --from 203.0.113.7 --as sam@example.com --at '2h ago'")]
pub(crate) struct Explain {
    /// Resource: id, host or short name
    resource: String,
    /// The visitor has signed in as this user: e-mail address
    #[arg(long = "as", value_name = "USER")]
    user: Option<String>,
    /// Address of the visitor
    #[arg(long, value_name = "IP")]
    from: IpAddr,
    /// Path, with the query if there is one
    #[arg(long, default_value = "/")]
    path: String,
    /// HTTP method
    #[arg(long, default_value = "GET")]
    method: String,
    /// Time of the request. The past, such as '2h ago' or '2026-12-24 18:00', uses the settings of that time. 2h and 18:00 are in the future [default: now]
    #[arg(long, value_parser = future_or_past_time, value_name = "TIME")]
    at: Option<Moment>,
    /// What sends the request
    #[arg(long, value_enum, default_value_t = Client::Page)]
    client: Client,
    /// Site whose script sends the request, such as https://app.example.com
    #[arg(long)]
    origin: Option<String>,
    /// The visitor has this share link or access token: its id
    #[arg(long, value_name = "ID")]
    key: Option<String>,
    /// The visitor has entered the PIN
    #[arg(long)]
    pin: bool,
    /// The visitor has entered the password
    #[arg(long)]
    password: bool,
    /// The visitor sends correct Basic credentials
    #[arg(long)]
    basic: bool,
    /// The visitor has entered a code that was sent to this email address
    #[arg(long, value_name = "EMAIL")]
    guest: Option<String>,
    /// The visitor has the device with this id, or without an id, any known device
    #[arg(long, value_name = "ID", num_args = 0..=1, default_missing_value = "known")]
    device: Option<String>,
    /// The user comes through the VPN with an unlocked profile, instead of signing in
    #[arg(long, requires = "user")]
    vpn: bool,
    /// Explain a connection to this port, such as 22/tcp
    #[arg(long)]
    port: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Client {
    /// A browser that opens a page
    Page,
    /// A script on a page
    Script,
    /// Anything else, such as curl, git or an app
    Program,
    /// A WebSocket
    Websocket,
    /// A browser that asks whether a script can send a request
    Preflight,
}

pub(super) async fn run(session: &Session, args: &Explain) -> Result<(), Failure> {
    let id = names::resource(session, &args.resource).await?;
    let client = args.client.to_possible_value().map(|value| value.get_name().to_owned());
    let query = ExplainQuery {
        user: args.user.clone(),
        from: args.from,
        path: Some(args.path.clone()),
        method: Some(args.method.clone()),
        at: args.at,
        client,
        origin: args.origin.clone(),
        key: args.key.clone(),
        pin: args.pin.then_some(true),
        password: args.password.then_some(true),
        basic: args.basic.then_some(true),
        guest: args.guest.clone(),
        device: args.device.clone(),
        vpn: args.vpn.then_some(true),
        port: args.port.clone(),
    };
    let answer = match args.at {
        Some(_) => session.query_past(GetAccessExplanation(id), &query).await?,
        None => session.query(GetAccessExplanation(id), &query).await?,
    };
    // A person who types 14:00 in the evening might mean the past.
    if let Some(at) = args.at.filter(|at| at.0 > now() && session.is_watched()) {
        print::remark(&format!("{} is in the future, so this uses the current settings.", print::moment(at)));
    }
    if session.is_json() {
        return print::json(&answer.data);
    }
    print::line(&print::sentence(&session.parse::<AccessExplanation>(&answer)?.text))
}
