//! Publishes the service on a node, and signs a visitor in with `curl`, on the same pages as a browser.

use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster},
    host::Host,
    process,
    site::ORG,
};
use pangolin_wire::{CreatedAccountLink, Resource, ResourceList, User, random_secret};
use serde_json::{Value, json};

use super::client::{Client, HOST};

const PIN: &str = "493021";
/// Time limit until the edge has applied a change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two checks while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How the visitor gets access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Account,
    Pin,
    Public,
}

/// Settings of the resource that differ between measurements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// Argument of `pangolinctl publish` that selects the site.
    pub(crate) site: &'static str,
    /// Address of the service, as seen from the site.
    pub(crate) service: SocketAddr,
    pub(crate) access: Access,
    pub(crate) is_logged: bool,
}

/// Publishes the service in the organisation [`ORG`]. Returns a client on `host` that has access at the first node.
///
/// # Errors
/// A step fails, or the service is not protected as requested.
pub(crate) async fn publish(cluster: &Cluster, host: Host, settings: Settings) -> Result<Client> {
    let node = &cluster.nodes[0];
    let mut command = Command::new(&cluster.programs.pangolinctl);
    command.arg("--socket").arg(node.socket()).args(["--org", ORG, "publish", HOST, settings.site]);
    command.args(["--to", &format!("http://{}", settings.service), "--public", "--no-wait"]);
    process::run(command, "", COMMAND_TIMEOUT)?.ok("pangolinctl publish")?;
    let api = node.client().with_deadline(COMMAND_TIMEOUT);
    let list: ResourceList = api.get(&format!("/org/{ORG}/resources")).await?;
    let is_own = |resource: &&Resource| resource.full_domain.as_str() == HOST;
    let id = list.resources.iter().find(is_own).context("the resource is missing")?.resource_id;
    if !settings.is_logged {
        let _: Value = api.post(&format!("/resource/{id}"), &json!({ "requestLog": false })).await?;
    }
    cluster.authority().await?;
    let browser = Browser::new(cluster, host)?;
    let service = format!("https://{HOST}:{}", node.https().port());
    let page = format!("{service}/small");
    let access = format!("/resource/{id}/access");
    browser.wait_for(&page, |status| status == "200").await?;
    let is_refused = |status: &str| status == "401" || status.starts_with('3');
    match settings.access {
        Access::Public => {}
        Access::Pin => {
            let _: Value = api.post(&access, &json!({ "pin": PIN })).await?;
            browser.wait_for(&page, is_refused).await?;
            browser.open(&format!("{service}/.pangolin/sign-in"), Some(("pin", PIN)))?;
        }
        Access::Account => {
            let _: Value = api.post(&access, &json!({ "signIn": { "members": true } })).await?;
            browser.wait_for(&page, is_refused).await?;
            browser.sign_in_as_new_member(cluster).await?;
            // The control host sends the visitor back to the service.
            browser.open(&page, None)?;
        }
    }
    browser.wait_for(&page, |status| status == "200").await.context("the visitor has no access")?;
    let cookie = browser.cookie()?;
    Ok(Client { host: browser.host, proxy: node.https(), cookie })
}

/// `curl` with cookies.
pub(super) struct Browser {
    host: Host,
    /// Values of `--connect-to`. The first one that matches applies.
    routes: Vec<String>,
    /// File with the trusted certificates.
    authorities: PathBuf,
    jar: tempfile::NamedTempFile,
}

impl Browser {
    /// Creates a browser that connects to the first node for all names. It needs the file of [`Cluster::authority`].
    pub(super) fn new(cluster: &Cluster, host: Host) -> Result<Self> {
        let routes = vec![format!("::{}", cluster.nodes[0].https())];
        Ok(Self { host, routes, authorities: cluster.ca_file(), jar: tempfile::NamedTempFile::new()? })
    }

    /// Connects to another proxy for the name of the service, and trusts the certificates in this file.
    pub(super) fn use_proxy(&mut self, proxy: SocketAddr, authorities: PathBuf) {
        self.routes.insert(0, format!("{HOST}:{}:{proxy}", proxy.port()));
        self.authorities = authorities;
    }

    /// Creates a member of the organisation [`ORG`] and sets its password, which opens a session at the control host.
    pub(super) async fn sign_in_as_new_member(&self, cluster: &Cluster) -> Result<()> {
        let api = cluster.nodes[0].client().with_deadline(COMMAND_TIMEOUT);
        let user: User = api.put("/user", &json!({ "email": "ada@example.com", "name": "Ada" })).await?;
        let user = user.user_id;
        let _: Value = api.post(&format!("/org/{ORG}/user/{user}"), &json!({ "roleIds": [] })).await?;
        let link: CreatedAccountLink = api.put(&format!("/user/{user}/link"), &json!({})).await?;
        self.open(&link.url, Some(("password", &random_secret())))
    }

    /// Returns the cookies of the service, as the value of the header field.
    pub(super) fn cookie(&self) -> Result<Option<String>> {
        Ok(service_cookies(&fs::read_to_string(self.jar.path())?))
    }

    /// Returns the status of the last response.
    fn request(&self, url: &str, options: &[&str]) -> Result<String> {
        let mut command = Command::new("curl");
        command.args(["--disable", "--silent", "--show-error", "--http1.1", "--noproxy", "*"]);
        command.args(["--output", "/dev/null", "--write-out", "%{http_code}"]);
        command.args(self.routes.iter().flat_map(|route| ["--connect-to", route.as_str()]));
        command.arg("--cacert").arg(&self.authorities);
        command.arg("--cookie").arg(self.jar.path()).arg("--cookie-jar").arg(self.jar.path());
        command.args(options).arg(url);
        self.host.configure(&mut command);
        Ok(process::run(command, "", COMMAND_TIMEOUT)?.ok("curl")?.stdout)
    }

    /// Opens a page or sends a form with one field, and follows redirects.
    pub(super) fn open(&self, url: &str, field: Option<(&str, &str)>) -> Result<()> {
        let address: http::Uri = url.parse()?;
        let authority = address.authority().context("the address has no host")?.as_str();
        let origin = format!("Origin: https://{}", authority.trim_end_matches(":443"));
        let form = field.map(|(name, value)| format!("{name}={value}"));
        let mut options = vec!["--location", "-H", "Accept: text/html", "-H", "Sec-Fetch-Mode: navigate"];
        if let Some(form) = &form {
            options.extend(["-H", origin.as_str(), "--data-urlencode", form.as_str()]);
        }
        let status = self.request(url, &options)?;
        ensure!(status == "200", "a page of {authority} returned the status {status}");
        Ok(())
    }

    /// Waits until a request like those of the load gets an expected status.
    pub(super) async fn wait_for(&self, url: &str, is_expected: fn(&str) -> bool) -> Result<()> {
        let until = Instant::now() + APPLY_TIMEOUT;
        loop {
            match self.request(url, &[]) {
                Ok(status) if is_expected(&status) => return Ok(()),
                result => ensure!(Instant::now() < until, "unexpected result of {url}: {result:?}"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns all cookies of the service from a cookie file of `curl`, as the value of the header field.
fn service_cookies(jar: &str) -> Option<String> {
    let cookie = |line: &str| match line.trim_start_matches("#HttpOnly_").split('\t').collect::<Vec<_>>()[..]
    {
        [HOST, .., name, value] => Some(format!("{name}={value}")),
        _ => None,
    };
    let cookies: Vec<String> = jar.lines().filter_map(cookie).collect();
    (!cookies.is_empty()).then(|| cookies.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cookies_of_the_service_are_sent() {
        let control = "# a comment\n\n#HttpOnly_control.bench.test\tFALSE\t/\tTRUE\t0\tlogin\t1\n";
        assert_eq!(service_cookies(control), None);
        let all =
            format!("{control}#HttpOnly_{HOST}\tFALSE\t/\tTRUE\t9\ta\t2\n{HOST}\tFALSE\t/\tTRUE\t0\tb\t3\n");
        assert_eq!(service_cookies(&all).as_deref(), Some("a=2; b=3"));
    }
}
