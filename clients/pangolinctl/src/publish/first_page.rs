//! Tells the operator if visitors can't use the response of a web application, and which application it seems to be.

use pangolin_core::values::shell_word;
use pangolin_wire::{FirstPageTest, Resource, endpoints::PostResourceTest};
use serde_json::{Value, json};

use crate::session::Session;

/// Returns the result of the test. `None`: the application has not responded in time.
pub(super) async fn test(session: &Session, resource: &Resource) -> Option<FirstPageTest> {
    let answer = session.send_without_deadline(PostResourceTest(resource.resource_id), &()).await.ok()?;
    session.parse::<FirstPageTest>(&answer).ok().filter(|test| test.status.is_some())
}

/// Returns the warning about a response that visitors can't use. `has_steps`: the command has printed the steps of `--app`.
pub(super) fn warning(test: &FirstPageTest, resource: &Resource, has_steps: bool) -> Option<String> {
    let problem = test.problem.as_ref()?;
    let remedy = match has_steps {
        true => format!(
            "After the steps above, check it with `pangolinctl why {}`.",
            shell_word(&resource.full_domain)
        ),
        false => problem.remedy.clone(),
    };
    Some(format!("{}: {}. {remedy}", problem.summary, problem.cause))
}

/// Suggests `--app` for a recognised application that works. Otherwise, the warning does so.
pub(super) fn suggestion(test: &FirstPageTest, resource: &Resource) -> Option<String> {
    let (id, name) = test.application.as_ref().zip(test.application_name.as_ref())?;
    let host = shell_word(&resource.full_domain);
    test.problem.is_none().then(|| {
        format!("This seems to be {name}. For its settings and its apps, run `pangolinctl publish {host} --app {id}`.")
    })
}

/// Returns the result for programs.
pub(super) fn as_json(test: &FirstPageTest) -> Value {
    let problem = test.problem.as_ref().map(|problem| &problem.cause);
    json!({ "status": test.status, "problem": problem, "cause": test.cause, "application": test.application })
}
