//! The page of a join token: what to run on the new host, what the nodes have found, and how far the join is.

use std::time::Duration;

use maud::{Html, html};
use pangolin_core::{TokenId, model::record::NodeRole};
use pangolin_wire::{
    CheckedPort, Failure, JoinCheck, NodeCondition, NodeConditionList, Token,
    endpoints::{GetJoinCheck, GetNodeConditions, GetTokens},
};

use super::{cells, consequences::wanted_voters, optional, parent_records, tokens::is_open};
use crate::{
    components::{Tone, copy, crumbs, section, state, table, time, title, with_code},
    content::{Content, PageError, Shown},
    context::PageContext,
    text,
};

pub(super) const REQUIREMENTS: &str = "You need a Linux host with a public address, and these \
    open ports: TCP 53, 80, 443 and 7420, and UDP 53 and 51820.";

/// Time between updates. A check and the start of a node don't change the state.
const REFRESH: Duration = Duration::from_secs(1);
/// A node with at most this lag has caught up. Its report can be a second old.
const LAG_MAX: u64 = 10;

/// What the cluster knows about a token and its host.
pub(super) struct JoinProgress {
    token: Token,
    all: NodeConditionList,
    check: Option<JoinCheck>,
    /// The records that the parent zones need for the new node.
    records: Option<String>,
}

/// What only the response to the creation of a token can show.
pub(super) struct NewToken {
    pub(super) secret: String,
    /// The line that also installs the package.
    pub(super) install_command: Option<String>,
    /// The records of the node that the new one replaces.
    pub(super) old_records: Option<String>,
}

async fn find_token(ctx: &PageContext, id: TokenId) -> Result<Option<Token>, Failure> {
    Ok(ctx.get(GetTokens).await?.tokens.into_iter().find(|token| token.token_id == id))
}

pub(super) async fn show(ctx: PageContext) -> Shown {
    let progress = JoinProgress::read(&ctx, ctx.parameter("token")?).await?.ok_or(PageError::NotFound)?;
    Ok(page(&ctx, Some(&progress), None))
}

/// The steps on the new host. The token is outside of the elements with live updates.
fn instructions(progress: Option<&JoinProgress>, new: Option<&NewToken>) -> Html {
    let step = |heading: &str, aside: Html, content: Html| html! { li { .head { h2 { (heading) } span { (aside) } } (content) } };
    let token = html! {
        @if let Some(new) = new { (copy(&new.secret)) }
        @else { p.soft { "The token was shown when it was created. If you no longer have it, revoke it and create a new one." } }
    };
    let validity = html! { "shown only once" @if let Some(progress) = progress { ", valid until " (time(progress.token.expires_at)) } };
    let test = html! { (copy("sudo pangolinctl join --check")) p.small.soft { "Tests all ports from both sides, and the clocks. It changes nothing." } };
    let join = html! {
        (copy("sudo pangolinctl join"))
        p.small.soft { (with_code("Configures and starts the node. To choose its values, add `--name`, `--address` or `--region`.")) }
    };
    let dns = html! {
        #live-records { (progress.map(JoinProgress::records).unwrap_or_default()) }
        @if let Some(records) = new.and_then(|new| new.old_records.as_ref()) {
            p.section.thin { "Afterwards, remove these records of the old node, unless the new node has them too:" }
            (copy(records))
        }
    };
    html! {
        @if let Some(line) = new.and_then(|new| new.install_command.as_ref()) {
            (step("Run this on the new host", validity, html! {
                (copy(line))
                p.small.soft { (with_code("Installs the package, tests all ports, and starts the node. You can add `--name`, `--address` or `--region`.")) }
                details { summary { "Only the token, for a host with the package" } (token) }
            }))
        } @else {
            (step("Copy the join token", validity, token))
            (step("Test the connection", html! { "on a host with the package; asks for the token" }, test))
            (step("Join the cluster", html! { "asks for the token" }, join))
        }
        (step("Change the DNS records", html! { "at your DNS provider" }, dns))
    }
}

pub(super) fn page(ctx: &PageContext, progress: Option<&JoinProgress>, new: Option<&NewToken>) -> Content {
    let revoke =
        progress.map(|progress| &progress.token).filter(|token| is_open(token) && ctx.can_change(None));
    let buttons = html! {
        #live-actions { @if let Some(token) = revoke { a.button href={ "/nodes/add/" (token.token_id) "/revoke" } { "Revoke the token" } } }
    };
    let steps =
        html! { #live-join aria-live="polite" { @if let Some(progress) = progress { (progress.steps()) } } };
    let main = html! {
        (crumbs(&[("Nodes", "/nodes")]))
        (title("Add a node", progress.map(JoinProgress::summary).unwrap_or_default(), buttons))
        .two {
            .section { ol.route.plain-route { (instructions(progress, new)) } }
            (section("Progress", "live", steps))
        }
        (section("Test of the connection", "from each node to the new host", check(progress.and_then(|progress| progress.check.as_ref()))))
    };
    Content::new("Add a node", main).refresh_every(REFRESH)
}

impl JoinProgress {
    /// None: there is no such token.
    pub(super) async fn read(ctx: &PageContext, id: TokenId) -> Result<Option<Self>, Failure> {
        let Some(token) = find_token(ctx, id).await? else { return Ok(None) };
        let all = ctx.get(GetNodeConditions).await?;
        let check = optional(ctx.get(GetJoinCheck(id))).await.and_then(|last| last.check);
        let records = match token.used_by.and_then(|id| cells::with_id(&all, id)) {
            Some(one) => parent_records(ctx, &one.node).await?,
            None => None,
        };
        Ok(Some(Self { token, all, check, records }))
    }

    fn node(&self) -> Option<&NodeCondition> {
        cells::with_id(&self.all, self.token.used_by?)
    }

    fn summary(&self) -> Html {
        html! {
            @if let Some(one) = self.node() { a.node href=(super::path(&one.node)) { (one.node.name) } " has joined the cluster." }
            @else if self.token.used_by.is_some() { "The node that joined with this token has left the cluster." }
            @else if !is_open(&self.token) { "This token has expired. " a href="/nodes/add" { "Create a new one" } "." }
            @else if self.token.role == NodeRole::Witness { "You need a Linux host with open TCP port 7420." }
            @else { (REQUIREMENTS) }
        }
    }

    fn steps(&self) -> Html {
        let token = &self.token;
        let node = self.node();
        let serves = node.is_some_and(|one| one.serving == Some(true) && cells::is_up(one));
        let votes = node.is_some_and(cells::votes);
        let has_log = serves || votes || node.and_then(|one| one.lag).is_some_and(|lag| lag <= LAG_MAX);
        let nodes = self.all.nodes.len() + usize::from(node.is_none());
        let gets_vote = votes || token.replaces.is_some() || self.all.quorum.voters < wanted_voters(nodes);
        let mut steps = vec![(true, html! { "Token created " small { (time(token.created_at)) } })];
        // `join` omits the test on a host that was configured before.
        if self.check.is_some() || node.is_none() {
            let has_passed = self.check.as_ref().is_some_and(|check| failures(check) == 0);
            steps.push((has_passed || node.is_some(), html! {
                "Connection tested "
                @if let Some(check) = &self.check {
                    @if has_passed { small { (time(check.at)) } }
                    @else { (state(Tone::Bad, &text::count(failures(check), "problem", "problems"), None)) }
                }
            }));
        }
        steps.push((node.is_some(), html! { "Token used, host admitted " @if let Some(one) = node { small { (time(one.node.admitted_at)) } } }));
        steps.push((has_log, html! { "Node started and caught up" }));
        steps.extend((token.role == NodeRole::Data).then(|| (serves, html! { "Node serves traffic" })));
        steps.extend(gets_vote.then(|| (votes, html! { "Node votes" })));
        steps.extend(
            token
                .replaces
                .map(|old| (cells::with_id(&self.all, old).is_none(), html! { "Old node removed" })),
        );
        let current =
            steps.iter().position(|(is_done, _)| !is_done).filter(|_| node.is_some() || is_open(token));
        html! {
            ul.todo {
                @for (position, (is_done, step)) in steps.iter().enumerate() {
                    li.done[*is_done].now[current == Some(position)] { span.hidden { @if *is_done { "Done: " } @else { "Not yet: " } } (step) }
                }
            }
            @if !gets_vote {
                p.note {
                    "With " (nodes) " nodes, " (text::count(self.all.quorum.voters, "node votes", "nodes vote"))
                    ". The new one has no vote until the cluster needs another voter."
                }
            }
        }
    }

    fn records(&self) -> Html {
        html! {
            @if let Some(records) = &self.records {
                p { "Add these records at your DNS provider. Without them, resolvers can't use this node when the others fail." }
                (copy(records))
                p.small.soft { "The page " a href="/dns" { "DNS" } " checks them." }
            } @else if self.node().is_some() || self.token.role == NodeRole::Witness {
                p.soft { "This node needs no records." }
            } @else { p.soft { "The records appear here when the host has joined." } }
        }
    }
}

fn failures(check: &JoinCheck) -> usize {
    let ports = check.ports.iter().filter(|port| !port.failures.is_empty() && !port.is_optional).count();
    ports + check.unavailable.len() + usize::from(check.refusal.is_some())
}

fn check(check: Option<&JoinCheck>) -> Html {
    let row = |port: &CheckedPort| {
        let (tone, word) = match (port.reached_by.is_empty(), port.failures.is_empty()) {
            (false, true) => (Tone::Good, "reachable"),
            (false, false) => (Tone::Partial, "partly reachable"),
            (true, false) => (Tone::Bad, "unreachable"),
            (true, true) => (Tone::Waiting, "not tested"),
        };
        let results = html! {
            @if !port.reached_by.is_empty() { div { "reached by " (port.reached_by.join(", ")) } }
            @for (node, reason) in &port.failures { div { "from " (node) ": " (reason) } }
        };
        [html! { span.code { (port.port) } }, state(tone, word, None), results]
    };
    let empty = "No host has run the test yet. Each node then tries the ports of the host for nodes, HTTPS, HTTP, DNS and tunnels.";
    html! {
        #live-check {
            @if let Some(check) = check {
                p { "The host " b { (check.name) } " ran the test from " (check.address) " at " (time(check.at)) "." }
                @if let Some(refusal) = &check.refusal { p.note.bad { "The cluster would not admit it: " (refusal) } }
                @for (node, reason) in &check.unavailable { p.note.warn { (node) " did not try the ports: " (reason) } }
            }
        }
        (table("ports", ["Port", "State", "Result|wide"], check.iter().flat_map(|check| &check.ports).map(row), empty))
        p.small.soft.section.thin {
            "Only the output on the host shows whether it reaches the nodes, whether its clock is right, and which of its ports are in use."
        }
    }
}
