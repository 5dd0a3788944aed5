//! A browser that follows redirects and keeps cookies, but shows no pages.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use pangolin_chaos::{cluster::Cluster, https::Https};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{sleep, timeout},
};

use super::{TIMEOUT, shared::is_shared};

/// Maximum number of redirects between two pages: to the control host, back to the service, and to the page there.
const REDIRECTS_MAX: usize = 8;

/// A browser with cookies. It sends requests to the running nodes in turn.
pub(crate) struct Browser {
    https: Https,
    nodes: Vec<SocketAddr>,
    next: usize,
    /// Whether it repeats a request that found no leader. Without a fault, only a busy host causes that.
    waits_for_leader: bool,
    /// By host, then by name.
    pub(crate) cookies: BTreeMap<String, BTreeMap<String, String>>,
    /// Further header fields of each request, each with its line end.
    pub(crate) fields: String,
}

#[derive(Debug)]
pub(crate) struct Page {
    /// Zero if the node has closed the connection without a response, as it does when the access is withdrawn.
    pub(crate) status: u16,
    pub(crate) url: String,
    pub(crate) text: String,
}

impl Page {
    /// Returns the hidden fields of the form, URL-encoded.
    pub(crate) fn hidden(&self) -> String {
        let fields = self.text.split("<input type=\"hidden\" ").skip(1).filter_map(|field| {
            let name = field.split("name=\"").nth(1)?.split('"').next()?;
            let value = field.split("value=\"").nth(1)?.split('"').next()?.replace("&amp;", "&");
            Some((name.to_owned(), value))
        });
        form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
    }
}

impl Browser {
    pub(crate) async fn new(cluster: &Cluster) -> Self {
        let nodes = cluster.nodes.iter().map(|node| node.https()).collect();
        let https = cluster.https_client().await.expect("the authority");
        let waits_for_leader = is_shared(cluster);
        Self { https, nodes, next: 0, waits_for_leader, cookies: BTreeMap::new(), fields: String::new() }
    }

    pub(crate) async fn open(&mut self, url: &str) -> Page {
        self.send("GET", url, "").await
    }

    /// Opens a page once, which must be as expected.
    pub(crate) async fn expect(&mut self, url: &str, expected: impl Fn(&Page) -> bool) -> Page {
        let page = self.open(url).await;
        assert!(expected(&page), "{page:?}");
        page
    }

    /// Opens a page repeatedly until it is as expected. This is for what no client waits for, such as a change by a page.
    pub(crate) async fn open_until(&mut self, url: &str, expected: impl Fn(&Page) -> bool) -> Page {
        let end = Instant::now() + TIMEOUT;
        loop {
            let page = self.open(url).await;
            if expected(&page) {
                return page;
            }
            assert!(Instant::now() < end, "{page:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Opens a page once at each node, where it must be as expected.
    pub(crate) async fn expect_at_each_node(&mut self, url: &str, expected: impl Fn(&Page) -> bool) {
        let all = self.nodes.clone();
        for node in &all {
            self.nodes = vec![*node];
            self.expect(url, &expected).await;
        }
        self.nodes = all;
    }

    /// Sends a request, and follows redirects.
    pub(crate) async fn send(&mut self, method: &str, url: &str, form: &str) -> Page {
        let mut method = method;
        let mut url = url.to_owned();
        let mut form = form;
        for _ in 0..REDIRECTS_MAX {
            let (page, location) = self.request(method, &url, form).await;
            let Some(location) = location else { return page };
            let start = if location.starts_with('/') { origin(&url) } else { "" };
            (method, url, form) = ("GET", format!("{start}{location}"), "");
        }
        panic!("too many redirects: {url}");
    }

    /// Follows redirects to the first address that begins with `stop`, and returns it.
    pub(crate) async fn follow(&mut self, url: &str, stop: &str) -> String {
        let mut url = url.to_owned();
        for _ in 0..REDIRECTS_MAX {
            let (page, location) = self.request("GET", &url, "").await;
            url = location.unwrap_or_else(|| panic!("no redirect to {stop}: {page:?}"));
            if url.starts_with(stop) {
                return url;
            }
        }
        panic!("too many redirects: {url}");
    }

    pub(crate) async fn request(&mut self, method: &str, url: &str, form: &str) -> (Page, Option<String>) {
        let end = Instant::now() + TIMEOUT;
        loop {
            let (page, location) = self.request_once(method, url, form).await;
            let lacks_leader = page.status == 503 && page.text.contains("sign in right now");
            if !(lacks_leader && self.waits_for_leader) || Instant::now() >= end {
                return (page, location);
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    async fn request_once(&mut self, method: &str, url: &str, form: &str) -> (Page, Option<String>) {
        let (authority, path) = match url.strip_prefix("https://").expect("HTTPS").split_once('/') {
            Some((authority, path)) => (authority, format!("/{path}")),
            None => panic!("no path: {url}"),
        };
        let host = authority.split(':').next().expect("a host").to_owned();
        let jar = self.cookies.entry(host.clone()).or_default();
        let cookies: Vec<String> = jar.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: {authority}\r\nconnection: close\r\naccept: text/html\r\n\
             sec-fetch-mode: navigate\r\norigin: https://{authority}\r\ncookie: {}\r\ncontent-length: {}\r\n{}\r\n{form}",
            cookies.join("; "),
            form.len(),
            self.fields,
        );
        let mut stream = loop {
            self.next += 1;
            if let Ok(stream) = self.https.connect(self.nodes[self.next % self.nodes.len()], &host).await {
                break stream;
            }
        };
        stream.write_all(head.as_bytes()).await.expect("sent");
        // If many browsers share a task, tokio can interrupt the write, and TLS then keeps the request in its buffer.
        stream.flush().await.expect("sent");
        let mut text = Vec::new();
        let _ = timeout(TIMEOUT, stream.read_to_end(&mut text)).await.expect("a response");
        let text = super::response_text(&text);
        let field = |name: &str| {
            let lines = text.lines().take_while(|line| !line.is_empty());
            lines.filter_map(|line| line.strip_prefix(name)).map(str::to_owned).collect::<Vec<_>>()
        };
        for cookie in field("set-cookie: ") {
            let (name, value) =
                cookie.split(';').next().and_then(|pair| pair.split_once('=')).expect("a cookie");
            match value {
                "" => jar.remove(name),
                value => jar.insert(name.to_owned(), value.to_owned()),
            };
        }
        let status = text.split(' ').nth(1).map_or(0, |status| status.parse().expect("a status"));
        let location = field("location: ").pop();
        (Page { status, url: url.to_owned(), text }, location)
    }
}

/// Returns scheme and authority of an address.
pub(crate) fn origin(url: &str) -> &str {
    let end = url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at);
    &url[..end]
}
