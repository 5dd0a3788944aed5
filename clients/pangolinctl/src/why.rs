//! `pangolinctl why`.

use std::net::IpAddr;

use clap::Args;
use pangolin_core::values::typed::visited_host;
use pangolin_wire::{
    Explanation, Finding, PathStep, Problem,
    endpoints::{GetWhy, WhyQuery},
    legacy::in_plain_terms,
};

use crate::{escape, events, failure::Failure, names, print, problems, session::Session};

const MORE: &str = "For its settings and other details, add --verbose.";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl why wiki                     whether it works, or at which step a request fails
  pangolinctl why wiki --verbose           the same, with the facts: settings, DNS answers and nodes
  pangolinctl why wiki --history           the same, with the decisions that led to each fact
  pangolinctl why wiki --from 192.0.2.7    the same, with the ban or rule that refuses this visitor
  pangolinctl why lab/home                 where the tunnel of a site ends
  pangolinctl why n2                       why a node is up or down, in service or not
  pangolinctl why cert example.com         the certificate for a name
  pangolinctl why postgres                 why a node is the primary of Postgres; also valkey
  pangolinctl why REQUEST_ID               what happened to a request; error pages show its ID
  pangolinctl why node 3                   host, site, cert or node selects the kind of object

The answer is the same on every node. For what one node has observed, see `pangolinctl journal`.")]
pub(crate) struct Why {
    /// Host name, resource, site, node or request ID. If the name is ambiguous, write host, site, cert or node before it
    #[arg(required = true, num_args = 1..=2, value_name = "SUBJECT")]
    subject: Vec<String>,
    /// Also show the facts about an application: its settings, DNS answers, nodes and certificate
    #[arg(long)]
    verbose: bool,
    /// Also show the decisions that led to each fact
    #[arg(long)]
    history: bool,
    /// Also explain what happens to a visitor from this address, and name the ban or the rule that refuses it
    #[arg(long, value_name = "ADDRESS")]
    from: Option<IpAddr>,
}

pub(crate) async fn run(session: &Session, args: &Why) -> Result<(), Failure> {
    let query = query(&args.subject, session.org.as_ref().map(|org| org.as_str()))?;
    let answer = session.query(GetWhy, &WhyQuery { from: args.from, ..query }).await?;
    session.show_document(&answer, |explanation| document(explanation, args, print::on_terminal()))?;
    if let Some(range) =
        session.parse_exact::<Explanation>(&answer)?.history.filter(|_| args.history && !session.is_json())
    {
        events::describe(&range).iter().for_each(|text| print::remark(text));
    }
    Ok(())
}

/// Returns the verdict, the path of a request, the problems and the facts. Programs get no steps, because they
/// search this text for words such as `works`.
fn document(mut explanation: Explanation, args: &Why, on_terminal: bool) -> String {
    let mut parts = Vec::from_iter(explanation.verdict.as_deref().map(escape::line));
    let partial = explanation.partial.as_deref();
    parts
        .extend(partial.map(|reason| format!("This is the view of one node only: {}", escape::line(reason))));
    let decisive = PathStep::decisive(&explanation.path).and_then(|step| step.problem_id.as_ref());
    let position =
        explanation.problems.iter().position(|problem| on_terminal && Some(&problem.id) == decisive);
    let decisive = position.map(|position| explanation.problems.remove(position));
    let path =
        (on_terminal && !explanation.path.is_empty()).then(|| path(&explanation.path, decisive.as_ref()));
    let problems = (!explanation.problems.is_empty()).then(|| problems::paragraphs(&explanation.problems));
    parts.extend(path.into_iter().chain(problems));
    parts.push(facts(explanation, args, on_terminal));
    let document = parts.join("\n\n");
    if on_terminal { print::with_short_times(&document) } else { document }
}

/// Returns the facts. For an application, they are only the background of the verdict, so they need an option.
fn facts(explanation: Explanation, args: &Why, on_terminal: bool) -> String {
    let worded = |line: &str| if on_terminal { in_plain_terms(line) } else { line.to_owned() };
    if args.history {
        return text(explanation).split('\n').map(worded).collect::<Vec<_>>().join("\n");
    }
    let current = explanation.facts.iter().filter(|fact| !fact.is_history);
    let mut lines = current.map(|fact| escape::line(&worded(&fact.text)));
    let is_application = !explanation.path.is_empty();
    if args.verbose || !is_application {
        return lines.fold(escape::line(&explanation.about), |text, line| text + "\n  " + &line);
    }
    // With --from, the first fact is the answer about the visitor.
    match args.from.and_then(|_| lines.next()) {
        Some(of_visitor) => format!("{of_visitor}\n\n{MORE}"),
        None => MORE.to_owned(),
    }
}

/// Returns one line for each step. The step of the `decisive` problem also has its cause and its remedy.
fn path(steps: &[PathStep], decisive: Option<&Problem>) -> String {
    let mut lines = Vec::new();
    for step in steps {
        let verdict = match step.verdict.as_str() {
            Finding::FAILS | Finding::WARNING => step.verdict.to_uppercase(),
            _ => step.verdict_words().to_owned(),
        };
        let line = format!("{:<11}  {verdict:<11}  {}", step.label, step.summary);
        lines.push(escape::line(line.trim_end()));
        if let Some(problem) = decisive.filter(|problem| step.problem_id.as_ref() == Some(&problem.id)) {
            lines.push(format!("{:13}{:<11}  {}", "", "cause", escape::line(&problem.cause)));
            lines.push(format!("{:13}{:<11}  {}", "", "remedy", escape::line(&problem.remedy)));
        }
    }
    lines.join("\n")
}

/// Returns the text of an explanation. Only its own line ends stay, not those within a fact or a reason.
fn text(Explanation { about, facts, text, .. }: Explanation) -> String {
    let steps = facts.iter().flat_map(|fact| &fact.steps);
    let of_steps = steps.flat_map(|step| [&step.actor, &step.reason, &step.what]).flatten();
    let parts = facts.iter().map(|fact| &fact.text).chain(of_steps).chain([&about]);
    parts.filter(|part| part.contains('\n')).fold(text, |text, part| text.replace(part, &escape::line(part)))
}

/// Explains the certificate for a name.
pub(crate) async fn certificate(session: &Session, name: &str, history: bool) -> Result<(), Failure> {
    let name = names::full_host(session, name).await?;
    run(session, &Why { subject: vec!["cert".to_owned(), name], verbose: false, history, from: None }).await
}

/// Returns the query of the request.
fn query(subject: &[String], org: Option<&str>) -> Result<WhyQuery, Failure> {
    let (kind, name) = match subject {
        [name] => (None, name),
        [kind, name] => (Some(kind.as_str()), name),
        _ => return Err(Failure::usage("too many names: use one")),
    };
    let kind = match kind {
        None | Some("host" | "site" | "node") => kind,
        Some("cert" | "certificate") => Some("certificate"),
        Some(other) => {
            return Err(Failure::usage(format!("invalid kind {other:?}: use host, site, cert or node")));
        }
    };
    // The address of a website. Short names of organisations, sites and nodes have no dot.
    let host = visited_host(name).map(|host| host.to_string()).ok().filter(|host| host.contains('.'));
    let name = host.as_deref().unwrap_or(name.trim());
    if !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_./*:".contains(&b)) {
        return Err(Failure::usage(format!("invalid name {name:?}: use letters, digits, - _ . / * :")));
    }
    let org = match org {
        Some(org) if kind == Some("site") && !name.contains('/') && name.parse::<u64>().is_err() => {
            format!("{org}/")
        }
        _ => String::new(),
    };
    Ok(WhyQuery { name: format!("{org}{name}"), kind: kind.map(str::to_owned), candidates: None, from: None })
}

#[cfg(test)]
mod tests {
    use pangolin_wire::endpoints::Endpoint as _;

    use super::*;

    #[test]
    fn a_terminal_has_cause_and_remedy_at_the_failing_step() {
        let step = |label: &str, verdict, summary, problem: Option<&str>| serde_json::json!({ "step": "", "label": label, "verdict": verdict, "summary": summary, "problemId": problem });
        let explanation = serde_json::json!({
            "about": "host a.test", "facts": [{ "text": "n1 is included", "steps": [] }], "text": "", "verdict": "fails",
            "path": [
                step("DNS", "unchecked", "no answer", None),
                step("Tunnel", "fails", "site lab/home is offline", Some("site:1")),
            ],
            "problems": [{
                "id": "site:1", "kind": "site", "severity": "critical", "since": "2026-11-21T06:49:05Z",
                "subject": { "kind": "site", "id": "1", "name": "lab/home", "orgId": "lab" },
                "summary": "site lab/home is offline", "cause": "no connector", "remedy": "Start it.",
                "fails": [], "failCount": 0, "degrades": [],
            }],
        });
        let explanation: Explanation = serde_json::from_value(explanation).expect("an explanation");
        let steps =
            "DNS          not checked  no answer\nTunnel       FAILS        site lab/home is offline\n";
        let details = "             cause        no connector\n             remedy       Start it.\n";
        let short = Why { subject: Vec::new(), verbose: false, history: false, from: None };
        assert_eq!(document(explanation.clone(), &short, true), format!("fails\n\n{steps}{details}\n{MORE}"));
        let piped = document(explanation, &Why { verbose: true, ..short }, false);
        assert!(piped.starts_with("fails\n\nCRITICAL: site lab/home is offline"), "{piped}");
        assert!(piped.ends_with("Start it.\n\nhost a.test\n  n1 is included"), "{piped}");
    }

    #[test]
    fn a_name_can_have_a_kind_before_it() {
        let ask = |words: &[&str], org| {
            let words: Vec<String> = words.iter().map(ToString::to_string).collect();
            query(&words, org).map(|query| GetWhy.uri(&query)).map_err(|failure| failure.message().to_owned())
        };
        assert_eq!(ask(&["n2"], None).as_deref(), Ok("/why?name=n2"));
        assert_eq!(ask(&["cert", "*.a.b"], None).as_deref(), Ok("/why?name=*.a.b&kind=certificate"));
        assert_eq!(ask(&["site", "home"], Some("acme")).as_deref(), Ok("/why?name=acme/home&kind=site"));
        assert_eq!(ask(&["site", "4"], Some("acme")).as_deref(), Ok("/why?name=4&kind=site"));
        assert_eq!(
            ask(&["https://Wiki.bücher.test:8443/start"], None).as_deref(),
            Ok("/why?name=wiki.xn--bcher-kva.test")
        );
        assert_eq!(ask(&[" acme/home "], None).as_deref(), Ok("/why?name=acme/home"));
        assert!(ask(&["org", "acme"], None).is_err_and(|why| why.contains("use host, site")));
        assert!(ask(&["a&b"], None).is_err_and(|why| why.contains("invalid name")));
    }
}
