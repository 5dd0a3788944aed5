//! Alert channels, and the heartbeat.

use std::convert::Infallible;

use pangolin_core::{
    Slug,
    model::{AlertFormat, problems::Severity},
    values::{credentials::Service, typed::short_name},
};
use serde_json::Value;

use super::declaration::endpoints;
use crate::{
    AlertChannel, AlertChannelList, HeartbeatStatus, SetAlertChannel, SetHeartbeat,
    operations::{Ask, Cell, Described, Field, Form, Need, Row, State, Subject, Tone},
    time_text,
};

const PAGES: &[(&str, &str)] = &[("Settings", "/settings"), ("Alerts", "/settings/alerts")];

endpoints! {
    /// List the alert channels, with the state of their deliveries.
    GetAlertChannels = GET "/alert-channels" { permission: Administrator, response: 200 AlertChannelList }
    => "alert list" of AlertChannel
        .group("Manage the channels that get alerts about problems: mail and webhooks")
        .lists(|list| list.alert_channels);

    /// Add an alert channel, or replace all settings of an existing one.
    /// A new channel gets alerts about the current problems. A replaced one keeps its waiting alerts, unless its severity
    /// changes.
    PutAlertChannel = PUT "/alert-channel" {
        permission: Administrator, body: SetAlertChannel, response: 200 AlertChannel, secret_body: true,
        recent_sign_in: true
    }
    => "alert add" of AlertChannel
        .about("Add a channel that gets an alert when a problem starts and ends, or change some of its settings")
        .examples("Examples:
  pangolinctl alert add ops --mail ops@example.com
  pangolinctl alert add phone --webhook ntfy
  pangolinctl alert add night --webhook ntfy --severity critical
  pangolinctl alert add chat --webhook slack --url-file slack-url.txt")
        .fields(channel_fields())
        .completes(|values| {
            values["merge"] = true.into();
            if values["recipients"].is_array() {
                values["format"] = "mail".into();
            }
        })
        // For a webhook, a warning names the test.
        .prints(|message, channel| match channel.server {
            Some(_) => message.to_owned(),
            None => format!("{message}. To try it: pangolinctl alert test {}", channel.channel_id),
        })
        .form("/settings/alerts/new-mail", || by_mail(new_channel("Add alerts by mail")))
        .form("/settings/alerts/new-webhook", || new_channel("Add alerts to a phone or chat").without(&["recipients"]))
        .form_for("Edit", "/settings/alerts/{channelId}/edit", edit_channel);

    /// Send a test alert from the node that gets the request.
    PostAlertTest(channel: Slug) = POST "/alert-channel/{channelId}/test"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
    => "alert test" of AlertChannel
        .form_for("Test", "/settings/alerts/{channelId}/test", |channel| {
            Form::new(format!("Test {}", channel.channel_id), format!("Test alert sent to {}", channel.channel_id))
                .consequence(format!("The node that serves this page sends one test alert to {}.", destination(channel)))
                .button("Send a test alert")
        });

    /// Delete an alert channel, with its waiting alerts.
    DeleteAlertChannel(channel: Slug) = DELETE "/alert-channel/{channelId}"
        { permission: Administrator, response: 200 () }
    => "alert delete" of AlertChannel
        .asks(Ask::ToDelete, "delete the alert channel {channelId}")
        .form_for("Remove", "/settings/alerts/{channelId}/remove", |channel| {
            Form::removal(channel)
                .warning(format!("No more alerts are sent to {}, not even those that are waiting.", destination(channel)))
        });

    /// Show the heartbeat, with its last success and its error.
    GetHeartbeat = GET "/heartbeat" { permission: Administrator, response: 200 HeartbeatStatus }
    => "heartbeat show" of HeartbeatStatus
        .group("Manage the URL that the cluster calls regularly, so that a monitor notices when all nodes are down")
        .shows(|status| status);

    /// Set the heartbeat, or replace all its settings.
    /// The leader calls the URL immediately, and then regularly while the cluster works.
    PutHeartbeat = PUT "/heartbeat" {
        permission: Administrator, body: SetHeartbeat, response: 200 HeartbeatStatus, secret_body: true,
        recent_sign_in: true
    }
    => "heartbeat set" of HeartbeatStatus
        .about("Set the URL that the leader calls regularly while the cluster works, or change some of its settings")
        .examples("Examples:
  pangolinctl heartbeat set
  pangolinctl heartbeat set --url-file ping-url.txt
  pangolinctl heartbeat set --interval 5m")
        .fields([
            secret_url().asked_if(|_| true).hint(
                "The ping URL of Healthchecks, or the push URL of Uptime Kuma. It is stored encrypted, and never shown again."),
            Field::seconds("intervalSeconds", "Time between two calls", "interval").if_empty("60s").need(Need::InForms)
                .hint("15s to 1h. Let the monitor wait at least two minutes longer before it alerts you."),
            bearer_token(|_| Service::HEARTBEAT),
            Field::roots(),
        ])
        .completes(|values| values["merge"] = true.into())
        .prints(|message, status| {
            let interval = time_text(u64::from(status.interval_seconds) * 1000);
            format!("{message}. The leader calls it every {interval}. To try it: pangolinctl heartbeat test")
        })
        .form("/settings/heartbeat/edit", || heartbeat_form("Add a heartbeat"))
        .form_for("Edit", "/settings/heartbeat/edit", |status| {
            heartbeat_form("Edit the heartbeat").warning(replaces_secrets(monitor(status)))
        });

    /// Call the URL of the heartbeat from the node that gets the request.
    PostHeartbeatTest = POST "/heartbeat/test"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
    => "heartbeat test" of HeartbeatStatus
        .form_for("Test", "/settings/heartbeat/test", |status| {
            Form::new("Test the heartbeat", "The monitor has accepted the heartbeat")
                .consequence(format!("The node that serves this page calls the URL at {} once.", monitor(status)))
                .button("Call the URL")
        });

    /// Delete the heartbeat, and stop calling its URL.
    DeleteHeartbeat = DELETE "/heartbeat" { permission: Administrator, response: 200 () }
    => "heartbeat delete" of HeartbeatStatus
        .asks(Ask::ToDelete, "delete the heartbeat")
        .form_for("Remove", "/settings/heartbeat/remove", |status| {
            Form::removal(status)
                .warning(format!("The monitor at {} reports an outage, unless you pause or delete it there.", monitor(status)))
        });
}

impl Described for AlertChannel {
    fn subject() -> Subject {
        Subject {
            noun: "alert channel",
            title: "Channels",
            key: Some(channel_name()),
            pages: PAGES,
            empty: "There are no channels, so nobody is alerted when something breaks.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let state = match (&self.error, self.waiting) {
            (None, 0) => State::new(Tone::Good, "up to date"),
            (None, waiting) => State::new(Tone::Waiting, format!("{waiting} waiting")),
            (Some(error), waiting) => State::failing(format!("{error} ({waiting} waiting)")),
        };
        let problems = if self.severity == Severity::Critical { "critical problems" } else { "all problems" };
        Row::new(&self.channel_id)
            .cell("Channel", &self.channel_id)
            .cell("Format", &self.format)
            .cell("To", Cell::text(destination(self)).classes("wide"))
            .cell("Alerts for", problems)
            .cell("State", state)
    }
}

fn destination(channel: &AlertChannel) -> String {
    channel.server.clone().unwrap_or_else(|| channel.recipients.join(", "))
}

fn channel_name() -> Field {
    let name = Field::text("channelId", "Name", "NAME").argument().example("ops").help("Name of the channel");
    name.parsed(|text| short_name(&text.replace(' ', "-"))).hint("Letters, digits and hyphens.")
}

fn channel_fields() -> [Field; 7] {
    let formats = [
        (AlertFormat::Ntfy, "ntfy: notifications on a phone"),
        (AlertFormat::Slack, "Slack, or a compatible service"),
        (AlertFormat::Discord, "Discord"),
        (AlertFormat::Telegram, "Telegram"),
        (AlertFormat::Gotify, "Gotify"),
        (AlertFormat::Teams, "Microsoft Teams"),
        (AlertFormat::Json, "Webhook: JSON with all details, for your own programs"),
    ];
    let severities =
        [(Severity::Warning, "All problems"), (Severity::Critical, "Only critical problems: what fails now")];
    let service = |values: &Value| match values["format"].as_str() {
        Some("ntfy") => Service::NTFY,
        Some("gotify") => Service::GOTIFY,
        _ => Service::ALERT_CHANNEL,
    };
    [
        channel_name(),
        Field::text("recipients", "Email addresses", "ADDRESS")
            .option("mail")
            .help("Send mail to this address (can be repeated)")
            .list()
            .need(Need::InForms)
            .conflicts_with(&["format", "url", "token", "roots"]),
        Field::choice("format", "Format", "FORMAT", &formats).option("webhook").help("Post to a URL, in this format").need(Need::InForms),
        secret_url().asked_if(|values| values["format"].is_string()).hint(
            "For ntfy, such as `https://ntfy.sh/TOPIC`. For Telegram, \
             `https://api.telegram.org/botTOKEN/sendMessage?chat_id=ID`, with the token that @BotFather has sent you, and the \
             ID of a chat that contains the bot. Slack, Discord and Teams call it the URL of a webhook. It is stored encrypted, \
             and never shown again.",
        ),
        bearer_token(service).asked_if(|values| {
            values["url"].is_string() && matches!(values["format"].as_str(), Some("json" | "ntfy" | "gotify"))
        }),
        Field::roots(),
        Field::choice("severity", "Send alerts for", "SEVERITY", &severities)
            .help("Lowest severity that causes an alert. An existing channel keeps its own")
            .if_empty("warning")
            .need(Need::InForms),
    ]
}

fn new_channel(title: &str) -> Form {
    Form::new(title, "Channel added")
        .only_new()
        .consequence("The channel immediately gets alerts about the current problems of all organisations.")
        .button("Add the channel")
        .next("/settings/alerts/{channelId}/test")
}

fn edit_channel(channel: &AlertChannel) -> Form {
    let form = Form::new(format!("Edit {}", channel.channel_id), "Channel saved")
        .consequence("The channel keeps its waiting alerts, unless you change which problems it gets.")
        .button("Save the channel");
    match &channel.server {
        Some(server) => form.without(&["recipients"]).warning(replaces_secrets(server)),
        None => by_mail(form),
    }
}

fn by_mail(form: Form) -> Form {
    form.fixed("format", AlertFormat::Mail)
        .without(&["url", "token", "roots"])
        .introduction("The cluster sends the alerts through its")
        .link("mail server", "/identity")
}

impl Described for HeartbeatStatus {
    fn subject() -> Subject {
        Subject {
            noun: "heartbeat",
            title: "Heartbeat",
            pages: PAGES,
            empty: "None. While all nodes are down, no channel gets an alert. A monitor such as Healthchecks or Uptime Kuma \
                    alerts you when the heartbeat stops.",
            ..Subject::default()
        }
    }

    fn exists(&self) -> bool {
        self.server.is_some()
    }

    fn row(&self) -> Row {
        let state = match &self.error {
            _ if self.paused => {
                State::new(Tone::Bad, "paused").because("the cluster has no leader, or no data node serves")
            }
            Some(error) => State::failing(error),
            None if self.last_success_at.is_some() => State::new(Tone::Good, "works"),
            None => State::new(Tone::Waiting, "not called yet"),
        };
        Row::default()
            .cell("State", state)
            .cell("Monitor", self.server.as_ref())
            .cell("Interval", Cell::seconds(self.interval_seconds))
            .cell("Last success", self.last_success_at)
            .cell("Called by", self.node.as_ref())
            .in_terminals("Failed calls", self.failures)
    }
}

fn monitor(status: &HeartbeatStatus) -> &str {
    status.server.as_deref().unwrap_or_default()
}

fn heartbeat_form(title: &str) -> Form {
    Form::new(title, "Heartbeat saved").button("Save the heartbeat").consequence(
        "The leader calls the URL now, and then regularly while it has a majority and a data node serves.",
    )
}

fn secret_url() -> Field {
    Field::secret("url", "URL").help("File with the URL, which is a secret (- reads standard input) [default: ask for it in a terminal, or keep it]").example("url.txt").need(Need::InForms).errors_of("server")
}

fn bearer_token(service: fn(&Value) -> Service) -> Field {
    let field = Field::token("token", "Token", service).example("token.txt").parsed(without_scheme);
    field.hint("Only if the server needs a bearer token.")
}

fn replaces_secrets(server: &str) -> String {
    format!(
        "This replaces the URL at {server}, the token and the CA certificates. Enter all of them that it needs again."
    )
}

/// Removes `Bearer` before a token that was copied from a header field.
fn without_scheme(text: &str) -> Result<String, Infallible> {
    let parts = text.trim().split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    Ok(parts.map_or(text, |(_, token)| token.trim()).to_owned())
}

#[test]
fn the_scheme_is_not_part_of_a_token() {
    for (text, token) in [("Bearer tk", "tk"), ("bearer  tk", "tk"), ("tk", "tk"), ("Basic tk", "Basic tk")] {
        assert_eq!(without_scheme(text), Ok(token.to_owned()));
    }
}
