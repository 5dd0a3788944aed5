//! Sends load to a proxy with `wrk` and `h2load`, and reads their results.

use std::{ffi::OsStr, fs, net::SocketAddr, process::Command, time::Duration};

use anyhow::{Context as _, Result};
use pangolin_chaos::{
    host::{Host, Network},
    process::{self, Output},
};
use tempfile::NamedTempFile;

use super::http3::{self, Streams};
use crate::sample::Sample;

/// Name of the service.
pub(crate) const HOST: &str = "edge.bench.test";
/// Time limit for the start and the end of a client.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// A kind of load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    source: Source,
}

#[derive(Clone, Copy, Debug)]
enum Source {
    /// A program with its arguments, and the path.
    Program(&'static [&'static str], &'static str),
    Http3(Streams),
}

impl Load {
    pub(crate) fn is_http3(self) -> bool {
        matches!(self.source, Source::Http3(_))
    }
}

pub(crate) const HTTP1: Load =
    Load { name: "HTTP/1.1, 1 KiB", source: Source::Program(&["wrk", "-t1", "-c64"], "small") };
pub(crate) const HTTP2: Load =
    Load { name: "HTTP/2, 1 KiB", source: Source::Program(&["h2load", "-t1", "-c32", "-m8"], "small") };
pub(crate) const LARGE: Load =
    Load { name: "HTTP/1.1, 1 MiB", source: Source::Program(&["wrk", "-t1", "-c16"], "large") };
pub(crate) const LARGE_SINGLE: Load = Load {
    name: "HTTP/1.1, 1 MiB, one connection",
    source: Source::Program(&["wrk", "-t1", "-c1"], "large"),
};
pub(crate) const HTTP2_LARGE: Load =
    Load { name: "HTTP/2, 1 MiB", source: Source::Program(&["h2load", "-t1", "-c4", "-m4"], "large") };
pub(crate) const GRPC: Load = Load {
    name: "gRPC, 100 bytes",
    source: Source::Program(&["h2load", "-t1", "-c4", "-m8"], "grpc/small.grpc"),
};
pub(crate) const GRPC_LARGE: Load = Load {
    name: "gRPC, 1 MiB",
    source: Source::Program(&["h2load", "-t1", "-c4", "-m4"], "grpc/large.grpc"),
};
pub(super) const NEW_CONNECTIONS: Load = Load {
    name: "a new connection for each request",
    source: Source::Program(&["wrk", "-t1", "-c16", "-H", "Connection: close"], "small"),
};
pub(crate) const HTTP3: Load = Load {
    name: "HTTP/3, 1 KiB",
    source: Source::Http3(Streams { connections: 32, each: 8, path: "small" }),
};
pub(crate) const HTTP3_LARGE: Load =
    Load { name: "HTTP/3, 1 MiB", source: Source::Http3(Streams { connections: 4, each: 1, path: "large" }) };
pub(crate) const SEQUENTIAL: Load = Load {
    name: "one request at a time",
    source: Source::Program(&["h2load", "-t1", "-c1", "-m1"], "small"),
};

/// A visitor of one proxy.
#[derive(Debug)]
pub(crate) struct Client {
    /// Host on which the client runs.
    pub(crate) host: Host,
    pub(crate) proxy: SocketAddr,
    /// Cookies of the signed-in visitor, as the value of the header field.
    pub(crate) cookie: Option<String>,
}

/// Result of one run of a client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Sent {
    pub(crate) requests: u64,
    pub(crate) per_second: f64,
}

impl Client {
    /// Returns the network namespace of the client.
    ///
    /// # Errors
    /// The client runs in the namespace of this process.
    pub(crate) fn network(&self) -> Result<&Network> {
        self.host.network.as_ref().context("the visitor has no network namespace")
    }

    /// Sends requests as fast as the proxy responds.
    ///
    /// # Errors
    /// The client is not installed, or a response has another status than expected.
    pub(crate) fn send(&self, load: Load, seconds: u32) -> Result<Sent> {
        self.run(load, seconds, &[])
    }

    /// Sends one small request at a time over HTTP/2, and returns their durations.
    ///
    /// # Errors
    /// As for [`Self::send`].
    pub(crate) fn measure_latency(&self, seconds: u32) -> Result<Sample> {
        let log = NamedTempFile::new()?;
        self.run(SEQUENTIAL, seconds, &[OsStr::new("--log-file"), log.path().as_os_str()])?;
        // The columns are the start, the status and the duration in microseconds.
        let text = fs::read_to_string(log.path())?;
        let rows = text.lines().filter_map(|line| line.split_once("\t200\t"));
        let micros = rows.filter_map(|(_, rest)| rest.split('\t').next()?.parse().ok()).collect();
        Ok(Sample::new(micros, Duration::ZERO, Duration::from_secs(seconds.into()), 0))
    }

    /// Like [`Self::send`], with further options of the program.
    pub(crate) fn run(&self, load: Load, seconds: u32, options: &[&OsStr]) -> Result<Sent> {
        let (program, path) = match load.source {
            Source::Program(program, path) => (program, path),
            Source::Http3(streams) => {
                let requests = http3::request(self, streams, seconds, &0.into())?;
                return Ok(Sent { requests, per_second: requests as f64 / f64::from(seconds) });
            }
        };
        let is_wrk = program[0] == "wrk";
        let duration = if is_wrk { format!("-d{seconds}s") } else { format!("-D{seconds}") };
        let options = [options, &[OsStr::new(&duration)]].concat();
        let output = self.run_program(program, &options, path, Duration::from_secs(seconds.into()))?;
        let sent = if is_wrk { read_wrk(&output.stdout) } else { read_h2load(&output.stdout) };
        sent.filter(|sent| sent.requests > 0).with_context(|| {
            format!("{}: not all responses are as expected:\n{}{}", load.name, output.stdout, output.stderr)
        })
    }

    /// Runs a program that needs about `span`, with the cookie and the URL of a path as its last arguments.
    ///
    /// # Errors
    /// The program does not end in time.
    pub(crate) fn run_program(
        &self,
        program: &[&str],
        options: &[&OsStr],
        path: &str,
        span: Duration,
    ) -> Result<Output> {
        // The clients use the name in the URL for the TLS handshake, so it must resolve.
        let hosts = NamedTempFile::new()?;
        fs::write(hosts.path(), format!("{} {HOST}\n", self.proxy.ip()))?;
        let mut command = Command::new("unshare");
        command
            .args(["-m", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\""])
            .arg(hosts.path())
            .args(program)
            .args(options)
            .args(self.cookie.iter().flat_map(|cookie| ["-H".to_owned(), format!("Cookie: {cookie}")]))
            .arg(format!("https://{HOST}:{}/{path}", self.proxy.port()))
            // Ignores the configuration of this host, so that the key exchange is the default.
            .env("OPENSSL_CONF", "/dev/null");
        self.host.configure(&mut command);
        process::run(command, "", CLIENT_TIMEOUT + span)
    }
}

/// Returns the word before the first `label`.
fn word_before<'a>(text: &'a str, label: &str) -> Option<&'a str> {
    text.split_once(label)?.0.split_whitespace().next_back()
}

/// Reads the report of `wrk`; none if a status was 400 or higher. It does not count redirects, but `h2load` does.
fn read_wrk(text: &str) -> Option<Sent> {
    let requests = word_before(text, " requests in ")?.parse().ok()?;
    let per_second = text.split_once("Requests/sec:")?.1.split_whitespace().next()?.parse().ok()?;
    (!text.contains("Non-2xx")).then_some(Sent { requests, per_second })
}

/// Reads the report of `h2load`; none unless it has used HTTP/2 and TLS 1.3, and each status was 2xx.
fn read_h2load(text: &str) -> Option<Sent> {
    let requests = word_before(text, " succeeded,")?.parse().ok()?;
    let per_second = word_before(text, " req/s,")?.parse().ok()?;
    let expected = ["TLS Protocol: TLSv1.3", "Application protocol: h2", " 2xx, 0 3xx, 0 4xx, 0 5xx"];
    expected.iter().all(|part| text.contains(part)).then_some(Sent { requests, per_second })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENT: Option<Sent> = Some(Sent { requests: 900, per_second: 450.5 });

    #[test]
    fn a_run_of_h2load_counts_only_with_http2_and_successful_responses() {
        let report = "TLS Protocol: TLSv1.3\nApplication protocol: h2\nfinished in 2.00s, 450.50 req/s, 1.10MB/s\n\
                      requests: 900 total, 908 started, 900 done, 900 succeeded, 0 failed, 0 errored, 0 timeout\n\
                      status codes: 900 2xx, 0 3xx, 0 4xx, 0 5xx\n";
        assert_eq!(read_h2load(report), SENT);
        for (from, to) in [("0 3xx", "10 3xx"), ("0 5xx", "1 5xx"), ("v1.3", "v1.2"), ("h2", "http/1.1")] {
            assert_eq!(read_h2load(&report.replace(from, to)), None, "{to}");
        }
    }

    #[test]
    fn a_run_of_wrk_counts_only_without_error_responses() {
        let report = "  900 requests in 2.00s, 1.10MB read\nRequests/sec:    450.50\n";
        assert_eq!(read_wrk(report), SENT);
        assert_eq!(read_wrk(&format!("{report}  Non-2xx or 3xx responses: 3\n")), None);
        assert_eq!(read_wrk("unable to connect"), None);
    }
}
