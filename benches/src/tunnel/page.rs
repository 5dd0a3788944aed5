//! A page with 60 files, and its visitors. Like a browser, `nghttp` requests the document and then all its files, over one
//! HTTP/2 connection.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use pangolin_chaos::rng::SeededRng;

use crate::edge::client::Client;

/// Settings with which nginx serves the same files under each path `/page/VERSION/`.
pub(super) const NGINX_SETTINGS: &str = "location /page/ { rewrite ^/page/[0-9]+/(.*)$ /$1 break; \
     types { text/html html; text/javascript js; image/jpeg jpg; } }";
/// Real scripts, some of them minified. In pieces, gzip shrinks them to 28 %.
const SCRIPT_SOURCES: [&str; 4] = [
    "/usr/share/javascript/jquery/jquery.min.js",
    "/usr/share/javascript/jquery-ui/jquery-ui.min.js",
    "/usr/share/javascript/jquery/jquery.js",
    "/usr/share/javascript/jquery-ui/jquery-ui.js",
];
const SCRIPTS: usize = 36;
const IMAGES: usize = 24;
/// Size of each file in bytes, so that all have 2 MB.
const FILE_SIZE: usize = 33_336;
/// Minimum time between two visits. A node closes its idle connections to the application before that.
const PAUSE: Duration = Duration::from_secs(6);
/// The windows are about as large as those of Chromium.
const BROWSER: [&str; 8] = [
    "nghttp",
    "--get-assets",
    "--null-out",
    "--stat",
    "--no-dep",
    "--no-verify-peer",
    "--window-bits=23",
    "--connection-window-bits=24",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visitor {
    /// Requests addresses that the system has never served.
    First,
    /// Requests the addresses of the last visit, with an empty cache.
    Next,
}

/// The visits at one system.
#[derive(Default)]
pub(super) struct Visits {
    version: u32,
    last_end: Option<Instant>,
}

impl Visits {
    /// Loads the page, and returns the time from the end of the TLS handshake to the last byte, in milliseconds.
    ///
    /// # Errors
    /// `nghttp` is not installed, or a file is missing.
    pub(super) fn load(&mut self, client: &Client, visitor: Visitor) -> Result<f64> {
        if visitor == Visitor::First {
            self.version += 1;
        } else if self.last_end.is_none() {
            self.load(client, Visitor::First)?;
        }
        if let Some(last_end) = self.last_end {
            std::thread::sleep(PAUSE.saturating_sub(last_end.elapsed()));
        }
        let path = format!("page/{}/index.html", self.version);
        let output = client.run_program(&BROWSER, &[], &path, Duration::ZERO)?;
        self.last_end = Some(Instant::now());
        let ends = read_response_ends(&output.stdout);
        // `nghttp` reports a response that was cut off only as a message.
        let is_complete = ends.len() == 1 + SCRIPTS + IMAGES && output.stderr.trim().is_empty();
        let last = ends.into_iter().reduce(f64::max).filter(|_| is_complete);
        last.with_context(|| format!("the page is incomplete:\n{}{}", output.stdout, output.stderr))
    }
}

/// Writes the document and its files into a directory.
///
/// # Errors
/// The sources of the scripts are not installed.
pub(super) fn write(dir: &Path) -> Result<()> {
    let mut text = Vec::new();
    for path in SCRIPT_SOURCES {
        let hint = || format!("can't read {path} (Debian: apt-get install libjs-jquery-ui)");
        text.append(&mut fs::read(path).with_context(hint)?);
    }
    let text = text.get(..SCRIPTS * FILE_SIZE).context("the sources of the scripts are too short")?;
    let mut document = "<!doctype html>\n<title>Page</title>\n".to_owned();
    for (number, script) in text.chunks(FILE_SIZE).enumerate() {
        fs::write(dir.join(format!("{number}.js")), script)?;
        document += &format!("<script src=\"{number}.js\"></script>\n");
    }
    // Like real images, random bytes don't shrink.
    let mut rng = SeededRng::new(1);
    for number in 0..IMAGES {
        let image: Vec<u8> =
            std::iter::repeat_with(|| rng.number().to_le_bytes()).flatten().take(FILE_SIZE).collect();
        fs::write(dir.join(format!("{number}.jpg")), image)?;
        document += &format!("<img src=\"{number}.jpg\">\n");
    }
    Ok(fs::write(dir.join("index.html"), document)?)
}

/// Returns the times at which the responses with status 200 ended, in milliseconds, from the statistics of `nghttp`.
fn read_response_ends(statistics: &str) -> Vec<f64> {
    let read = |line: &str| {
        let [_id, end, _start, _duration, "200", _size, _path] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let units = [("us", 0.001), ("ms", 1.0), ("s", 1000.0)];
        units
            .into_iter()
            .find_map(|(unit, millis)| Some(end.strip_suffix(unit)?.parse::<f64>().ok()? * millis))
    };
    statistics.lines().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_successful_responses_count_and_their_times_have_units() {
        let statistics = "id  responseEnd requestStart  process code size request path\n\
                          1     +500us       +113us   387us  200  136 /index.html\n\
                          3    +31.25ms     +1.30ms  29.95ms 200  32K /1.js\n\
                          5    +40.00ms     +1.30ms  38.70ms 502  150 /2.js\n\
                          7     +1.25s      +1.30ms   1.25s  200  32K /0.jpg\n";
        assert_eq!(read_response_ends(statistics), [0.5, 31.25, 1250.0]);
    }
}
