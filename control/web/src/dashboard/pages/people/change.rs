//! Edits, suspends, resumes and removes a person.

use pangolin_wire::{
    Failure, User,
    endpoints::{DeleteUser, PostUser, PostUserResume, PostUserSuspend, UserSummariesQuery},
};
use serde_json::{Value, json};

use super::{differences, list, person};
use crate::dashboard::{
    context::PageContext,
    form::{Done, Field, Prepared},
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/people/{id}/edit", edit);
    routes.form("/people/{id}/suspend", suspend);
    routes.form("/people/{id}/resume", resume);
    routes.form("/people/{id}/remove", remove);
}

/// Says who can undo it if users lock themselves out. None if the account belongs to someone else.
pub(super) async fn way_back(ctx: &PageContext, user: &User) -> Result<Option<&'static str>, Failure> {
    if ctx.caller.user_id != Some(user.user_id) {
        return Ok(None);
    }
    let active =
        UserSummariesQuery { administrator: Some(true), suspended: Some(false), ..Default::default() };
    Ok(Some(match list::count(ctx, active).await? {
        ..=1 => {
            "You are the only administrator, so you would need pangolinctl on a node to get access again."
        }
        _ => "You would need another administrator to get access again.",
    }))
}

async fn edit(ctx: PageContext) -> Prepared {
    let (user, tag) = person::find(&ctx).await?;
    let mut form = person::form(&user, format!("Edit {}", user.email), &PostUser(user.user_id))
        .fields([
            Field::text("name", "Name").required(),
            Field::text("email", "Email address").hint("The person signs in with it. A new address ends unused links.").required(),
            Field::check("administrator", "Administrator of the cluster")
                .hint("Can change everything, and open every resource that accepts accounts. Needs a second factor."),
            Field::check("viewer", "Viewer of the cluster").hint("Can read everything except secrets, and change nothing."),
            Field::check("localCredentials", "Allow own credentials beside an identity provider")
                .hint("A password, passkeys and personal tokens still work after you disable the person at the provider.")
                .advanced(),
        ])
        .filled_from(&user);
    if let Some(way_back) = way_back(&ctx, &user).await?.filter(|_| user.administrator) {
        form = form.warning(format!(
            "This is your account. Without \"Administrator\", you can't change it back. {way_back}"
        ));
    }
    let before = json!(user);
    Ok(form
        .if_match(tag)
        .button("Save the person")
        .notice("Person saved")
        .action(move |form| {
            let changes = differences(&form.body, &before);
            async move {
                if !changes.is_empty() {
                    form.send_body::<Value>(&changes.into()).await?;
                }
                Ok(Done::Back)
            }
        })
        .command(move |command| {
            let options = [
                ("--name", "name"),
                ("--email", "email"),
                ("--administrator", "administrator"),
                ("--viewer", "viewer"),
                ("--local-credentials", "localCredentials"),
            ];
            let command = command.if_changed(&options.map(|(_, field)| field), |command| {
                command.run("user update").word(&user.email)
            });
            options.iter().fold(command, |command, (option, field)| {
                command.if_changed(&[*field], |command| command.option(option, field))
            })
        }))
}

/// Says what ends when a person is suspended or removed.
fn ended(user: &User) -> String {
    let count = |kind: &str| person::credentials(user).filter(|own| own.kind == kind).count();
    format!(
        "{}, {} and {} end within a second. So do open connections, and the links and keys that the person has created.",
        text::count(user.account.as_ref().map_or(0, |account| account.session_count), "session", "sessions"),
        text::count(count("token"), "personal token", "personal tokens"),
        text::count(count("key"), "API key", "API keys"),
    )
}

async fn suspend(ctx: PageContext) -> Prepared {
    let (user, _) = person::find(&ctx).await?;
    let mut form = person::form(&user, format!("Suspend {}", user.email), &PostUserSuspend(user.user_id))
        .dangerous()
        .consequence(ended(&user))
        .consequence("The person can't sign in until you resume the account. Roles and credentials stay.")
        .consequence("PINs and passwords that people share still work. Replace those that the person knows.");
    if let Some(way_back) = way_back(&ctx, &user).await? {
        form = form.warning(format!("You lock yourself out. {way_back}")).confirmed_by(&user.email);
    }
    Ok(form
        .button("Suspend the person")
        .notice(format!("{} suspended", user.email))
        .command(move |command| command.run("user suspend").word(&user.email)))
}

async fn resume(ctx: PageContext) -> Prepared {
    let (user, _) = person::find(&ctx).await?;
    let mut form = person::form(&user, format!("Resume {}", user.email), &PostUserResume(user.user_id))
        .consequence("The person can sign in again, with the same credentials and roles.")
        .consequence("Sessions, tokens and keys that have ended don't return.");
    if user.administrator {
        form = form.warning("The person is an administrator of the cluster.");
    }
    Ok(form
        .button("Resume the account")
        .notice(format!("{} resumed", user.email))
        .command(move |command| command.run("user resume").word(&user.email)))
}

async fn remove(ctx: PageContext) -> Prepared {
    let (user, tag) = person::find(&ctx).await?;
    let mut form = person::form(&user, format!("Remove {}", user.email), &DeleteUser(user.user_id))
        .dangerous()
        .consequence(ended(&user))
        .consequence("The address can still be a guest, or get a new account from an identity provider. To lock the person out, suspend the account instead.")
        .warning("The credentials and devices of the account can't be restored.");
    if let Some(way_back) = way_back(&ctx, &user).await? {
        form = form.warning(format!("You remove your own account. {way_back}"));
    }
    Ok(form
        .confirmed_by(&user.email)
        .if_match(tag)
        .button("Remove the person")
        .notice(format!("{} removed", user.email))
        .action(|form| async move { form.send::<Value>().await.map(|_| Done::Go("/people".to_owned())) })
        .command(move |command| command.run("user delete").word(&user.email)))
}
