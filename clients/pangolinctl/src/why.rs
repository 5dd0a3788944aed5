//! `pangolinctl why`.

use clap::Args;
use pangolin_core::{explain::why::EARLIER, values::typed::visited_host};
use pangolin_wire::{
    Explanation,
    endpoints::{GetWhy, WhyQuery},
};

use crate::{escape, events, failure::Failure, print, problems, session::Session};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl why wiki.example.com      whether it works; its addresses, targets and certificate
  pangolinctl why wiki --history        the same, with the decisions that led to each fact
  pangolinctl why acme/home             where the tunnel of a site ends
  pangolinctl why n2                    why a node is up or down, in service or not
  pangolinctl why cert example.com      the certificate for a name
  pangolinctl why postgres              why a node is the primary of a supervised Postgres; also valkey
  pangolinctl why REQUEST_ID            what happened to a request; error pages show its ID
  pangolinctl why node 3                host, site, cert or node selects the kind of object

The answer is the same on every node. For what one node has observed, see `pangolinctl journal`.")]
pub(crate) struct Why {
    /// Host name, resource, site, node or request ID. If the name is ambiguous, write host, site, cert or node before it
    #[arg(required = true, num_args = 1..=2, value_name = "SUBJECT")]
    subject: Vec<String>,
    /// Also show the decisions that led to each fact
    #[arg(long)]
    history: bool,
}

pub(crate) async fn run(session: &Session, args: &Why) -> Result<(), Failure> {
    let answer =
        session.query(GetWhy, &query(&args.subject, session.org.as_ref().map(|org| org.as_str()))?).await?;
    session.show_document(&answer, |explanation| document(explanation, args.history))?;
    if let Some(range) =
        session.parse_exact::<Explanation>(&answer)?.history.filter(|_| args.history && !session.is_json())
    {
        events::describe(&range).iter().for_each(|text| print::remark(text));
    }
    Ok(())
}

/// Returns the verdict, the problems and the facts.
fn document(explanation: Explanation, history: bool) -> String {
    let mut parts = Vec::from_iter(explanation.verdict.as_deref().map(escape::line));
    let partial = explanation.partial.as_deref();
    parts
        .extend(partial.map(|reason| format!("This is the view of one node only: {}", escape::line(reason))));
    parts.extend((!explanation.problems.is_empty()).then(|| problems::paragraphs(&explanation.problems)));
    parts.push(match history {
        true => text(explanation),
        false => {
            let facts = explanation
                .facts
                .iter()
                .filter(|fact| fact.text != EARLIER)
                .map(|fact| format!("\n  {}", escape::line(&fact.text)));
            format!("{}{}", escape::line(&explanation.about), facts.collect::<String>())
        }
    });
    parts.join("\n\n")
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
    run(session, &Why { subject: vec!["cert".to_owned(), name.to_owned()], history }).await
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
    Ok(WhyQuery { name: format!("{org}{name}"), kind: kind.map(str::to_owned) })
}

#[cfg(test)]
mod tests {
    use pangolin_wire::endpoints::Endpoint as _;

    use super::*;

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
