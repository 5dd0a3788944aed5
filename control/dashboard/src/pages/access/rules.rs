//! The access rules of a resource.

use std::collections::BTreeMap;

use maud::{Markup, html};
use serde_json::{Value, json};

use super::{Access, change::RoleNames, conditions};
use crate::{
    components::{section, table},
    content::PageError,
    context::PageContext,
    form::{ChangeForm, Field, Prepared},
    pages::resources::manager_note,
    routes::Routes,
};

/// Difference between the number of a new rule and the last one. It leaves room for rules between them.
const NUMBER_STEP: u32 = 10;

/// The actions from the strictest one, each with its name in lists and its explanation.
const ACTIONS: [(&str, &str, &str); 4] = [
    ("deny", "deny", "Deny: no one has access"),
    ("pass", "require sign-in", "Require sign-in: skip the other rules, and check who has access"),
    ("allow", "allow anyone", "Allow anyone: no sign-in and no device is needed"),
    ("off", "off", "Off: keep the rule, but don't use it"),
];

const EXAMPLES: [(&str, &str); 5] = [
    ("Path", "/admin"),
    ("Network", "10.0.0.0/8,2001:db8::/32"),
    ("Country", "DE,AT"),
    ("Method", "GET,POST"),
    ("Time", "mon-fri 08:00-18:00 Europe/Berlin"),
];

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/resources/{org}/{name}/access/rules/new", add);
    routes.form("/resources/{org}/{name}/access/rules/{number}/edit", edit);
    routes.form("/resources/{org}/{name}/access/rules/{number}/move/{direction}", swap);
    routes.form("/resources/{org}/{name}/access/rules/{number}/remove", remove);
}

/// Returns the action and the conditions of a rule.
fn split(rule: &str) -> (&str, &str) {
    rule.split_once(' ').unwrap_or((rule, ""))
}

/// The section with the rules in their order.
pub(super) fn show(access: &Access) -> Markup {
    let rules = &access.settings.rules;
    let rows = rules.iter().enumerate().map(|(position, (number, rule))| {
        let (action, conditions) = split(rule);
        let link = |form: &str, verb| access.action(&format!("rules/{number}/{form}"), verb, &format!("rule {number}"));
        [
            html! { span.small { (number) } " " @if conditions.is_empty() { "every request" } @else { span.code { (conditions) } } },
            html! { (ACTIONS.iter().find(|(known, ..)| *known == action).map_or(action, |(_, name, _)| name)) },
            html! { span.links {
                @if position > 0 { (link("move/up", "Up")) }
                @if position + 1 < rules.len() { (link("move/down", "Down")) }
                (link("edit", "Edit")) (link("remove", "Remove"))
            } },
        ]
    });
    let empty = "No rules. They deny or allow requests by network, country, path, method, time or device.";
    let aside = html! { span.links { span { "the first match applies" } (access.action("rules/new", "Add a rule", "")) } };
    let content = html! {
        (table("rules", ["Applies to", "Action|whole", "Actions|actions"], rows, empty))
        @for list in &access.settings.rule_limits {
            p.soft { "This limit is checked, too, and the stricter result applies: " span.code { (list.join("; ")) } }
        }
    };
    section("Rules", aside, content)
}

/// Returns the request for the fields of a rule. `former` is its current number.
fn request(fields: &Value, former: Option<u32>) -> Value {
    let action = fields["action"].as_str().unwrap_or_default();
    let conditions = conditions::text(fields);
    let mut rules: serde_json::Map<_, _> =
        former.map(|number| (number.to_string(), Value::Null)).into_iter().collect();
    rules.insert(fields["number"].to_string(), format!("{action} {conditions}").trim_end().into());
    json!({ "rules": rules })
}

fn rule_form(access: &Access, title: String, current: Option<(u32, &str)>) -> ChangeForm {
    let former = current.map(|(number, _)| number);
    let used = access.settings.rules.clone();
    let next = used.keys().last().map_or(NUMBER_STEP, |last| last.saturating_add(NUMBER_STEP));
    let (action, conditions) = split(current.map_or("deny", |(_, rule)| rule));
    // The API would replace a rule with the same number.
    let unused = move |text: &str| match text.parse::<u32>() {
        Ok(number) if Some(number) != former && used.contains_key(&number) => {
            Err(format!("Rule {number} exists. Choose another number"))
        }
        parsed => parsed.map_err(|_| "Enter a whole number".to_owned()),
    };
    let examples = html! { dl.facts.once { @for (name, example) in EXAMPLES { dt { (name) } dd { code { (example) } } } } };
    let mut form = access
        .change_with(title, RoleNames::new(), move |fields| request(fields, former))
        .introduction(html! { (manager_note(&access.spec)) details.once { summary { "Examples of values" } (examples) } })
        .fields(conditions::fields(conditions))
        .fields([
            Field::radios("action", "Action", ACTIONS.map(|(action, _, label)| (action, label))).value(action).required(),
            Field::number("number", "Number").value(former.unwrap_or(next)).hint("The lowest number is checked first.").parsed(unused).required().advanced(),
        ])
        .consequence("A rule without conditions applies to every request.")
        .button("Save the rule")
        .notice("Rule saved");
    if !access.passes_tls() {
        form = form.consequence(
            "A rule that denies applies to everyone, including you, unless an earlier rule matches. It also ends open connections.",
        );
    }
    match access.is_public() && !access.settings.device {
        true => form
            .consequence(format!("{} is public, so \"Require sign-in\" also allows anyone.", access.host())),
        false => form
            .warning(format!("\"Allow anyone\" makes {} public for the matching requests.", access.host())),
    }
}

async fn add(ctx: PageContext) -> Prepared {
    let access = Access::find(&ctx).await?;
    Ok(rule_form(&access, format!("Add a rule to {}", access.host()), None))
}

/// Returns the resource and the rule that the path names.
async fn find(ctx: &PageContext) -> Result<(Access, u32, String), PageError> {
    let access = Access::find(ctx).await?;
    let number = ctx.parameter("number")?;
    let rule = access.settings.rules.get(&number).ok_or(PageError::NotFound)?.clone();
    Ok((access, number, rule))
}

/// Returns whether a rule keeps requests from a later one that allows them, or from access altogether.
fn restricts(rule: &str) -> bool {
    ["deny", "pass"].contains(&split(rule).0)
}

async fn edit(ctx: PageContext) -> Prepared {
    let (access, number, rule) = find(&ctx).await?;
    let form = rule_form(&access, format!("Edit rule {number} of {}", access.host()), Some((number, &rule)));
    Ok(if restricts(&rule) {
        form.warning("Requests that no longer match this rule might get access.")
    } else {
        form
    })
}

/// Returns whether more requests can get access if a rule is checked before another one that is now ahead of it.
fn widens(first: &str, second: &str) -> bool {
    let leniency = |rule| ["deny", "pass", "allow"].iter().position(|action| *action == split(rule).0);
    leniency(first).zip(leniency(second)).is_some_and(|(first, second)| first > second)
}

/// Returns the numbers of a rule and its neighbour, the lower one first.
fn neighbours(rules: &BTreeMap<u32, String>, number: u32, direction: &str) -> Option<(u32, u32)> {
    match direction {
        "up" => Some((*rules.range(..number).next_back()?.0, number)),
        "down" => Some((number, *rules.range(number..).nth(1)?.0)),
        _ => None,
    }
}

async fn swap(ctx: PageContext) -> Prepared {
    let (access, number, _) = find(&ctx).await?;
    let direction = ctx.parameter::<String>("direction")?;
    let rules = &access.settings.rules;
    let (lower, higher) = neighbours(rules, number, &direction).ok_or(PageError::NotFound)?;
    let first = &rules[&higher];
    let second = &rules[&lower];
    let form = access
        .change(format!("Move rule {number} {direction}"))
        .fixed(json!({ "rules": { lower.to_string(): first, higher.to_string(): second } }))
        .consequence(html! { code { (first) } " is checked first, as rule " (lower) "." })
        .consequence(html! { code { (second) } " follows, as rule " (higher) "." })
        .notice("Rule moved");
    Ok(if widens(first, second) {
        form.warning("Requests that match both rules get more access than now.")
    } else {
        form
    })
}

async fn remove(ctx: PageContext) -> Prepared {
    let (access, number, rule) = find(&ctx).await?;
    let form = access
        .change(format!("Remove rule {number}"))
        .fixed(json!({ "rules": { number.to_string(): null } }))
        .dangerous()
        .consequence(html! { code { (rule) } " no longer applies to " (access.host()) "." })
        .notice("Rule removed");
    Ok(if restricts(&rule) {
        form.warning("Requests that match it might get more access than now.")
    } else {
        form
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_number_replaces_the_former_one() {
        let fields = |number: u32| json!({ "number": number, "action": "deny" });
        assert_eq!(request(&fields(10), Some(10)), json!({ "rules": { "10": "deny" } }));
        assert_eq!(request(&fields(5), Some(10)), json!({ "rules": { "5": "deny", "10": null } }));
    }

    #[test]
    fn rules_are_swapped_with_their_neighbour() {
        let rules = BTreeMap::from(
            [(10, "deny"), (15, "allow path /a"), (30, "off")]
                .map(|(number, rule)| (number, rule.to_owned())),
        );
        for (number, direction, expected) in [
            (10, "up", None),
            (15, "up", Some((10, 15, true))),
            (15, "down", Some((15, 30, false))),
            (30, "down", None),
        ] {
            let found = neighbours(&rules, number, direction);
            assert_eq!(
                found.map(|(lower, higher)| (lower, higher, widens(&rules[&higher], &rules[&lower]))),
                expected
            );
        }
    }
}
