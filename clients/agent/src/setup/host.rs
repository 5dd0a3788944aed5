//! Programs, users and files of the host.

use std::{
    fs::{self, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, anyhow, ensure};
use nix::unistd::{Gid, Group, Uid, User, getegid, geteuid, setegid, seteuid, setgroups};
use pangolin_core::{decide::database::report::SOCKET, decode_text};
use pangolin_host::{AtomicFile, Durability};

const NODE_CONFIG: &str = "/etc/pangolin/pangolin.toml";
const NODE_RUNTIME_DIR: &str = "/run/pangolin";

/// The user and the group of a server.
#[derive(Debug)]
pub(super) struct Owner {
    pub(super) user: String,
    pub(super) group: String,
    pub(super) uid: Uid,
    pub(super) gid: Gid,
}

impl Owner {
    /// Looks up a user. An empty `group` means the user's own group.
    pub(super) fn named(user: &str, group: &str) -> anyhow::Result<Self> {
        let found = User::from_name(user)?.filter(|it| !it.uid.is_root());
        let found = found.with_context(|| format!("the server needs its own user, but has {user:?}"))?;
        let own = if group.is_empty() { Group::from_gid(found.gid)? } else { Group::from_name(group)? };
        let own = own.with_context(|| format!("the group of the user {user} does not exist"))?;
        Ok(Self { user: found.name, group: own.name, uid: found.uid, gid: own.gid })
    }

    /// Returns the owner of a path. It does not follow a symbolic link at the end.
    pub(super) fn of(path: &Path) -> anyhow::Result<Self> {
        let shown = path.display();
        let metadata = fs::symlink_metadata(path).with_context(|| format!("cannot read {shown}"))?;
        let names = User::from_uid(metadata.uid().into())?.zip(Group::from_gid(metadata.gid().into())?);
        let (user, group) = names.with_context(|| format!("the owner of {shown} does not exist"))?;
        Self::named(&user.name, &group.name).with_context(|| format!("wrong owner of {shown}"))
    }

    /// Runs `action` with only the rights of this user, who could replace any of its files by a symbolic link.
    pub(super) fn act<T>(&self, action: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let uid = geteuid();
        let gid = getegid();
        setgroups(&[])?;
        setegid(self.gid)?;
        seteuid(self.uid)?;
        let result = action();
        seteuid(uid)?;
        setegid(gid)?;
        result.with_context(|| format!("as the user {}", self.user))
    }
}

/// Runs a program, and returns its output. The error contains its messages.
pub(super) fn output(command: &mut Command) -> anyhow::Result<String> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let shown = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let output = command.env("LC_ALL", "C").current_dir("/").stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot run {shown}"))?;
    ensure!(output.status.success(), "{shown} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub(super) fn systemctl(arguments: &[&str]) -> anyhow::Result<String> {
    output(Command::new("systemctl").args(arguments))
}

pub(super) fn check_root_and_systemd() -> anyhow::Result<()> {
    ensure!(geteuid().is_root(), "this command needs root: run it with sudo");
    ensure!(Path::new("/run/systemd/system").is_dir(), "this command needs systemd, which does not run here");
    Ok(())
}

/// Checks that a data node runs on this host.
pub(super) fn check_node() -> anyhow::Result<()> {
    let bytes = fs::read(NODE_CONFIG).map_err(|error| {
        anyhow!(
            "this host has no node ({NODE_CONFIG}: {error}): first run pangolinctl init or pangolinctl join"
        )
    })?;
    let config: Option<toml::Table> = toml::from_str(&decode_text(&bytes)?).ok();
    let name = config.as_ref().and_then(|config| config.get("node")?.get("name")?.as_str());
    let name =
        name.with_context(|| format!("cannot read node.name in {NODE_CONFIG}: run pangolind config"))?;
    let mut command = Command::new("pangolinctl");
    command.env_remove("PANGOLIN_ENDPOINT").args(["node", "show", name, "--output", "json"]);
    let node =
        output(&mut command).context("the node of this host must be running: see pangolinctl status")?;
    let node: serde_json::Value = serde_json::from_str(&node)?;
    ensure!(node["role"] != "witness", "{name} is a witness, which can't have an agent: use a data node");
    ensure!(
        Path::new(NODE_RUNTIME_DIR).join(SOCKET).exists(),
        "the node has no {SOCKET} in {NODE_RUNTIME_DIR}: upgrade pangolin-cluster to the version of the agent"
    );
    Ok(())
}

/// Returns how to open the port, if a known firewall is active.
pub(super) fn firewall_advice(port: u16) -> Option<String> {
    let ufw = output(Command::new("ufw").arg("status")).unwrap_or_default();
    let command = if ufw.starts_with("Status: active") {
        format!("sudo ufw allow {port}/tcp")
    } else {
        output(Command::new("firewall-cmd").arg("--state")).ok()?;
        format!(
            "sudo firewall-cmd --permanent --add-port={port}/tcp && sudo firewall-cmd --add-port={port}/tcp"
        )
    };
    Some(format!("A firewall is active. The other nodes must reach TCP port {port}: {command}"))
}

/// Replaces a file in one step, also if the host fails.
pub(super) fn replace(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    let new = path.with_extension("pangolin-new");
    let file = AtomicFile { path, temporary: &new, mode: 0o600, durability: Durability::New };
    file.write_with(|file| {
        file.write_all(bytes).and_then(|()| file.set_permissions(Permissions::from_mode(mode)))
    })
    .map(drop)
    .with_context(|| format!("cannot write {}", path.display()))
}

/// Writes a file that all users can read, in a directory of root.
pub(super) fn write_public(path: &Path, text: &str) -> anyhow::Result<()> {
    if let Some(dir) = path.parent().filter(|dir| !dir.exists()) {
        fs::create_dir(dir)
            .and_then(|()| fs::set_permissions(dir, Permissions::from_mode(0o755)))
            .with_context(|| format!("cannot create {}", dir.display()))?;
    }
    replace(path, text.as_bytes(), 0o644)
}

/// Returns the result of a removal, for which a missing file is no error.
pub(super) fn ignore_missing(result: io::Result<()>, path: &Path) -> anyhow::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other.with_context(|| format!("cannot remove {}", path.display())),
    }
}

pub(super) fn remove_with_empty_parent(path: &Path) -> anyhow::Result<()> {
    crate::files::remove(path)?;
    // This fails if it has other files.
    let _ = path.parent().map(fs::remove_dir);
    Ok(())
}
