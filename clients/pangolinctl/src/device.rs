//! Devices, and the authorities that organisations trust.

use std::{
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use clap::{Args, Subcommand};
use pangolin_core::values::sort;
use pangolin_wire::{
    CreateDevice, CreatedDevice, Device, DeviceAuthorities, DeviceList, device_file_name,
    endpoints::{
        DeleteDevice, GetDeviceAuthorities, GetDevices, GetUserDevices, PutDevice, PutRevokedDevice,
    },
};

use crate::{
    args::duration,
    failure::Failure,
    names,
    operations::{Call, Declared},
    print::{self, cell},
    secret,
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Issue a certificate for a device of a person, save it as a file, and print its password
    Add(Add),
    /// List the devices of all people, or of one
    List {
        /// User: id or e-mail address
        user: Option<String>,
    },
    Revoke(Declared<PutRevokedDevice>),
    /// Manage your own authorities, whose certificates count as devices in an organisation
    #[command(subcommand)]
    Authority(Authority),
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// User: id or e-mail address
    user: String,
    /// Name of the device, such as phone
    #[arg(long)]
    name: String,
    /// How long the certificate is valid [default: 730d]
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    lifetime: Option<Duration>,
    /// PKCS #12 file to create [default: USER-NAME.p12]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Authority {
    Show(Declared<GetDeviceAuthorities>),
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Add(args) => add(session, &args).await,
        Verb::List { user } => {
            let answer = match user {
                Some(user) => session.call(GetUserDevices(names::user(session, &user).await?)).await?,
                None => session.call(GetDevices).await?,
            };
            session.show(&answer, table)
        }
        Verb::Revoke(declared) => revoke(session, &declared.call).await,
        Verb::Authority(Authority::Show(Declared { call, .. })) => {
            session.show(&call.send(session, &call.values(session).await?).await?, authority_table)
        }
    }
}

async fn revoke(session: &Session, call: &Call) -> Result<(), Failure> {
    if call.typed("certificate").is_some() {
        return call.run(session).await;
    }
    let id = call
        .typed("id")
        .ok_or_else(|| Failure::usage("missing device: add its id, or --certificate FILE"))?;
    // `user show` prints IDs with this prefix.
    let id = id.trim_start_matches("device-");
    if id.is_empty() || !id.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Err(Failure::usage(format!("invalid id {id:?}: see `pangolinctl device list`")));
    }
    session.confirmation.ask_to_withdraw(&format!("revoke the device {id}"))?;
    session.done(&session.call(DeleteDevice(id.to_owned())).await?)
}

async fn add(session: &Session, args: &Add) -> Result<(), Failure> {
    let path = args.file.clone().unwrap_or_else(|| device_file_name(&args.user, &args.name).into());
    let CreatedDevice { device, password, .. } =
        secret::with_new_file(&path, "--file", async |file| save(session, args, file, &path).await).await?;
    if session.is_json() {
        let mut data = crate::session::json(&device)?;
        (data["file"], data["password"]) = (path.display().to_string().into(), password.into());
        return print::json(&data);
    }
    // The password alone goes to stdout, so that it can be piped.
    print::line(&password)?;
    print::remark(&format!(
        "Added device {}, valid until {}. Open {} on the device, and enter this password. It is shown only once.",
        device.device_id,
        print::moment(device.expires_at),
        path.display()
    ));
    Ok(())
}

async fn save(session: &Session, args: &Add, mut file: File, path: &Path) -> Result<CreatedDevice, Failure> {
    let user = names::user(session, &args.user).await?;
    let request =
        CreateDevice { name: args.name.clone(), lifetime_seconds: args.lifetime.map(|time| time.as_secs()) };
    let created: CreatedDevice = session.parse(&session.send(PutDevice(user), &request).await?)?;
    let bytes = BASE64_STANDARD.decode(&created.pkcs12).map_err(std::io::Error::other);
    bytes.and_then(|bytes| file.write_all(&bytes)).and_then(|()| file.sync_all()).map_err(|error| {
        Failure::new(format!("can't write {}: {error}", path.display())).hint(format!(
            "Run `pangolinctl device revoke {}`, and add the device again.",
            created.device.device_id
        ))
    })?;
    Ok(created)
}

fn table(DeviceList { mut devices, .. }: DeviceList) -> String {
    sort::by(&mut devices, |one, other| (&one.email, &one.name).cmp(&(&other.email, &other.name)));
    let row = |device: &Device| {
        let user = format!("{}{}", device.email, if device.suspended { " (suspended)" } else { "" });
        let [added, expires] = [device.created_at, device.expires_at].map(print::moment);
        [cell(&device.device_id), cell(user), cell(&device.name), cell(added), cell(expires)]
    };
    print::table(["DEVICE", "USER", "NAME", "ADDED", "EXPIRES"], devices.iter().map(row))
}

fn authority_table(all: DeviceAuthorities) -> String {
    let kinds = [("authority", &all.authorities), ("revoked", &all.revoked)];
    let rows = kinds.into_iter().flat_map(|(kind, list)| {
        list.iter()
            .map(move |one| [kind, &one.key_id, &one.subject, &print::moment(one.expires_at)].map(cell))
    });
    print::table(["KIND", "KEY", "SUBJECT", "EXPIRES"], rows)
}
