//! People with an account sign in once, at any node, and have access at all nodes until their session ends.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use pangolin_chaos::{
    cluster::{Cluster, Options},
    site::{Owner, Site},
};
use pangolin_wire::{
    Client, CreatedAccountLink, Membership, OrgSignIn, Resource, ResourceAccess, ResourceList, User,
    UserSessionList,
};
use serde_json::json;
use tokio::time::sleep;

use crate::hosts::{
    SharedCluster, TIMEOUT,
    browser::{Browser, Page, origin},
    publish_site_for, shared, wait_until_served,
};

pub(crate) struct Lab {
    pub(crate) client: Client,
    pub(crate) browser: Browser,
    pub(crate) user: User,
    /// The address of the protected service.
    pub(crate) service: String,
    pub(crate) resource: Resource,
    _site: Site,
}

impl Lab {
    /// Publishes the service `NAME` for all members of its organisation. The member `NAME@example.com` has no password yet.
    pub(crate) async fn new(cluster: &Cluster, name: &str) -> Self {
        Self::start(cluster, &Owner::of_zone(cluster), name).await
    }

    /// Like [`Self::new`], with the name of the test's organisation.
    pub(crate) async fn shared(cluster: &SharedCluster) -> Self {
        Self::start(cluster, &cluster.owner, &cluster.owner.org).await
    }

    async fn start(cluster: &Cluster, owner: &Owner, name: &str) -> Self {
        let org = &owner.org;
        let site = publish_site_for(cluster, owner, name, Some(1)).await;
        let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
        let resources: ResourceList =
            client.get(&format!("/org/{org}/resources?limit=1000")).await.expect("resources");
        let is_own = |resource: &Resource| resource.full_domain.as_str() == site.host.as_str();
        let resource = resources.resources.into_iter().find(is_own).expect("the resource");
        let access = format!("/resource/{}/access", resource.resource_id);
        let members = json!({ "signIn": { "members": true } });
        let _: ResourceAccess = client.post(&access, &members).await.expect("access for members");
        let user = json!({ "email": format!("{name}@example.com"), "name": "Ada" });
        let user: User = client.put("/user", &user).await.expect("a user");
        let path = format!("/org/{org}/user/{}", user.user_id);
        let user: User = client.post(&path, &json!({ "roleIds": [] })).await.expect("a member");
        assert!(user.memberships.iter().any(|Membership { org_id, .. }| org_id.as_str() == org));
        let port = match cluster.nodes[0].https().port() {
            443 => String::new(),
            port => format!(":{port}"),
        };
        let service = format!("https://{}{port}", site.host);
        let mut browser = Browser::new(cluster).await;
        browser
            .expect_at_each_node(&format!("{service}/"), |page| page.text.contains("name=\"password\""))
            .await;
        browser.cookies.clear();
        Self { client, browser, user, service, resource, _site: site }
    }

    pub(crate) async fn set_password(&mut self, password: &str) -> Page {
        let path = format!("/user/{}/link", self.user.user_id);
        let link: CreatedAccountLink = self.client.put(&path, &json!({})).await.expect("a link");
        let browser = &mut self.browser;
        let email = self.user.email.clone();
        browser.expect(&link.url, |page| page.status == 200 && page.text.contains(&email)).await;
        let page = browser.send("POST", &link.url, &format!("password={password}")).await;
        assert!(!page.url.ends_with("/account"), "{page:?}");
        // The link works once.
        wait_until_served(&self.client).await;
        browser.expect(&link.url, |page| page.status == 404).await;
        if page.url.ends_with("/applications") {
            browser.open(&format!("{}/account", origin(&page.url))).await
        } else {
            page
        }
    }

    /// Opens the service and signs in on the page that appears.
    pub(crate) async fn sign_in(&mut self, password: &str) -> Page {
        let page = self.browser.open(&format!("{}/a?b=1", self.service)).await;
        assert!(page.text.contains("name=\"password\""), "{page:?}");
        let form = format!("{}&email={}&password={password}", page.hidden(), self.user.email);
        let action = format!("{}/sign-in", origin(&page.url));
        self.browser.send("POST", &action, &form).await
    }
}

fn seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs()
}

#[tokio::test]
async fn a_user_signs_in_across_nodes_until_the_session_ends() {
    let mut lab = Lab::shared(&shared("accounts").await).await;
    let page = lab.set_password("correct-horse").await;
    assert!(page.status == 200 && page.text.contains("Sessions"), "{page:?}");
    let account = format!("{}/account", origin(&page.url));

    // The session of the control host is enough for the service.
    let service = format!("{}/a?b=1", lab.service);
    let page = lab.browser.open(&service).await;
    assert_eq!((page.status, &page.url), (200, &service), "{page:?}");
    lab.browser.cookies.clear();
    let wrong = lab.sign_in("wrong-horse").await;
    assert!(wrong.status == 401 && wrong.text.contains("Wrong email address or password"), "{wrong:?}");
    let page = lab.sign_in("correct-horse").await;
    assert_eq!((page.status, &page.url), (200, &service), "{page:?}");
    let sessions = format!("/user/{}/sessions", lab.user.user_id);
    let list: UserSessionList = lab.client.get(&sessions).await.expect("sessions");
    assert_eq!((list.sessions.len(), list.password, list.second_factor), (2, true, false));

    lab.client.delete(&sessions).await.expect("ended");
    for _ in 0..3 {
        assert_ne!(
            lab.browser.request("GET", &service, "").await.0.status,
            200,
            "a node accepts the session"
        );
    }
    let page = lab.browser.open(&account).await;
    assert!(page.text.contains("name=\"password\""), "{page:?}");
}

#[tokio::test]
async fn a_required_second_factor_is_set_up_during_sign_in() {
    let mut lab = Lab::shared(&shared("factors").await).await;
    lab.set_password("correct-horse").await;
    let access = format!("/resource/{}/access", lab.resource.resource_id);
    let members = json!({ "signIn": { "members": true, "secondFactor": true } });
    let _: ResourceAccess = lab.client.post(&access, &members).await.expect("access with a second factor");
    let service = format!("{}/", lab.service);
    let page = lab.browser.expect(&service, |page| page.text.contains("name=\"secret\"")).await;
    let hidden = page.hidden();
    let secret = hidden.split("secret=").nth(1).expect("a secret").split('&').next().expect("a value");
    let secret = pangolin_identity::totp::read_secret(secret).expect("a secret");
    let totp = totp_rs::Builder::new().with_secret(secret).build().expect("a secret");
    let code = |seconds: u64| totp.generate(seconds).to_string();
    let action = format!("{}/account/second-factor", origin(&page.url));
    let wrong = lab.browser.send("POST", &action, &format!("{hidden}&code=000000")).await;
    assert!(wrong.status == 400 && wrong.text.contains("Wrong code"), "{wrong:?}");
    let used = seconds();
    let page = lab.browser.send("POST", &action, &format!("{hidden}&code={}", code(used))).await;
    assert!(page.status == 200 && page.text.contains("recovery codes"), "{page:?}");
    let codes = page.text.split("<pre>").nth(1).and_then(|rest| rest.split("</pre>").next()).expect("codes");
    let recovery_code = codes.lines().next().expect("a code").to_owned();
    let page = lab.browser.open(&service).await;
    assert_eq!(page.status, 200, "{page:?}");

    // Another browser needs a code that was not used before.
    lab.browser.cookies.clear();
    let page = lab.sign_in("correct-horse").await;
    assert!(page.text.contains("name=\"code\""), "{page:?}");
    let hidden = page.hidden();
    let action = format!("{}/sign-in/code", origin(&page.url));
    let again = lab.browser.send("POST", &action, &format!("{hidden}&code={}", code(used))).await;
    assert!(again.text.contains("already used"), "{again:?}");
    let page = lab.browser.send("POST", &action, &format!("{hidden}&code={recovery_code}")).await;
    assert_eq!(page.status, 200, "{page:?}");
    let repeated = lab.browser.send("POST", &action, &format!("{hidden}&code={recovery_code}")).await;
    assert!(repeated.status == 401, "{repeated:?}");

    let rules: OrgSignIn = lab.client.get("/org/factors/sign-in").await.expect("requirements");
    assert_eq!((rules.second_factor, rules.session_limit_seconds), (false, None));
}

#[tokio::test]
async fn a_sign_in_continues_when_the_leader_fails_at_any_step() {
    let mut cluster =
        Cluster::start(Options::with_fast_elections().expect("addresses")).await.expect("three nodes");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let mut lab = Lab::new(&cluster, "failures").await;
    lab.set_password("correct-horse").await;
    let service = format!("{}/", lab.service);
    for step in 0..3 {
        lab.browser.cookies.clear();
        if step == 0 {
            stop_leader(&mut cluster).await;
        }
        let page = lab.browser.open(&service).await;
        assert!(page.text.contains("name=\"password\""), "step {step}: {page:?}");
        if step == 1 {
            stop_leader(&mut cluster).await;
        }
        let form = format!("{}&email={}&password=correct-horse", page.hidden(), lab.user.email);
        let page = lab.browser.send("POST", &format!("{}/sign-in", origin(&page.url)), &form).await;
        assert_eq!((page.status, &page.url), (200, &service), "step {step}: {page:?}");
        if step == 2 {
            stop_leader(&mut cluster).await;
        }
        let page = lab.browser.open(&service).await;
        assert_eq!(page.status, 200, "step {step}: {page:?}");
        for node in &mut cluster.nodes {
            if !node.runs() {
                node.start_ready().await.expect("started again");
            }
        }
        cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
    }

    // A node that was down becomes a standby of the site again after some time. Without a leader, this is not possible.
    let end = Instant::now() + TIMEOUT;
    while cluster.status().await.expect("a status").sites[0].standbys.len() < 2 {
        assert!(Instant::now() < end, "a node is not a standby");
        sleep(Duration::from_millis(50)).await;
    }

    // A node alone can't store a new session. It still accepts those that it knows, so each node must know this one.
    cluster.wait_until_served().await.expect("served");
    lab.browser.expect_at_each_node(&service, |page| page.status == 200).await;
    for node in &mut cluster.nodes[1..] {
        node.kill();
    }
    lab.browser.open_until(&service, |page| page.status == 200).await;
    lab.browser.cookies.clear();
    let page = lab.browser.open(&service).await;
    let form = format!("{}&email={}&password=correct-horse", page.hidden(), lab.user.email);
    let page = lab.browser.send("POST", &format!("{}/sign-in", origin(&page.url)), &form).await;
    assert!(page.status == 503 && page.text.contains("sign in right now"), "{page:?}");
}

async fn stop_leader(cluster: &mut Cluster) {
    let status = cluster.status().await.expect("a status");
    let leader = status.leader.as_ref().expect("a leader").node_id;
    let position = cluster.position(&status, leader).expect("a node of the cluster");
    cluster.nodes[position].kill();
}
