//! Finds the forms that do the same as the commands in a remedy.

use pangolin_wire::EventSubject;

use crate::text::segment;

/// Returns the text of a button and the address of a form for each command that has one.
pub(super) fn forms<'a>(
    remedy: &'a str,
    subject: &'a EventSubject,
) -> impl Iterator<Item = (&'static str, String)> + 'a {
    let resource = subject.id.as_deref().filter(|_| subject.kind == "resource");
    remedy.split('`').filter_map(move |part| form(part.strip_prefix("pangolinctl ")?, resource))
}

/// Returns a remedy that names these buttons instead of their commands.
pub(super) fn with_buttons(remedy: &str, subject: &EventSubject) -> String {
    let buttons = remedy.split('`').filter_map(|part| Some((part, forms(part, subject).next()?.0)));
    let text = buttons.fold(remedy.to_owned(), |text, (command, name)| {
        text.replace(&format!("`{command}`"), &format!("“{name}”"))
    });
    text.replace("run “", "choose “").replace("Run “", "Choose “")
}

fn form(command: &str, resource: Option<&str>) -> Option<(&'static str, String)> {
    let of_resource = |form: &str| Some(format!("/resources/id/{}/{form}", resource?));
    let words: Vec<String> = command.split(' ').map(segment).collect();
    Some(match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["target", "create", ..] => ("Add a target", of_resource("targets/new")?),
        ["target", "update", id, ..] => ("Edit the target", of_resource(&format!("targets/{id}/edit"))?),
        ["site", "invite", name, "--org", org] => {
            ("Invite a connector", format!("/sites/{org}/{name}/invite"))
        }
        ["site", "update", name, "--org", org, "--enabled", "true"] => {
            ("Enable the site", format!("/sites/{org}/{name}/enable"))
        }
        ["node", "drain", name] => ("Drain the node", format!("/nodes/{name}/drain")),
        ["node", "replace", name] => ("Replace the node", format!("/nodes/{name}/replace")),
        _ => return None,
    })
}

#[test]
fn commands_lead_to_their_forms() {
    for (command, resource, expected) in [
        ("target update 5 --method https", Some("4"), Some("/resources/id/4/targets/5/edit")),
        ("target update 5 --method https", None, None),
        ("target create --org lab", Some("4"), Some("/resources/id/4/targets/new")),
        ("site invite home --org lab", None, Some("/sites/lab/home/invite")),
        ("site update home --org lab --enabled true", Some("4"), Some("/sites/lab/home/enable")),
        ("node replace n2", None, Some("/nodes/n2/replace")),
        ("recover --help", None, None),
    ] {
        assert_eq!(form(command, resource).map(|(_, address)| address).as_deref(), expected, "{command}");
    }
}
