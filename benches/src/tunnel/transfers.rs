//! Endless downloads and uploads with `curl`, and the application that serves them. The receiver counts the bytes.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
};

use anyhow::{Result, ensure};
use pangolin_chaos::host::Network;

use super::setup::APPLICATION_PORT;
use crate::edge::client::{Client, HOST};

const PIECE: usize = 64 * 1024;

/// Counts received bytes.
pub(super) type Counter = Arc<AtomicU64>;

fn count(mut from: impl Read, counter: &Counter) {
    let mut buffer = vec![0; PIECE];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        counter.fetch_add(length as u64, Relaxed);
    }
}

/// Runs the application until this program ends. All paths except `/endless` have a small page.
pub(super) fn serve(site: &Network, uploaded: Counter) -> Result<()> {
    let listener = site.within(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, APPLICATION_PORT))?))?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let uploaded = uploaded.clone();
            thread::spawn(move || respond(&stream, &uploaded));
        }
    });
    Ok(())
}

fn respond(mut stream: &TcpStream, uploaded: &Counter) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    while let Some(request) = lines.next().transpose()? {
        while lines.next().transpose()?.is_some_and(|field| !field.is_empty()) {}
        if request.starts_with("PUT") {
            count(stream, uploaded);
            break;
        }
        if request.starts_with("GET /endless") {
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", 1_u64 << 40)?;
            loop {
                stream.write_all(&[0; PIECE])?;
            }
        }
        stream.write_all(format!("HTTP/1.1 200 OK\r\nContent-Length: 1024\r\n\r\n{:1024}", "").as_bytes())?;
    }
    Ok(())
}

/// A running `curl`. Dropping it ends the transfer.
pub(super) struct Transfer(Child);

impl Transfer {
    pub(super) fn download(client: &Client, counter: &Counter) -> Result<Self> {
        let mut child = curl(client).arg("--http2").stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take();
        let counter = counter.clone();
        thread::spawn(move || output.map(|output| count(output, &counter)));
        Ok(Self(child))
    }

    pub(super) fn upload(client: &Client) -> Result<Self> {
        let options = ["--http1.1", "--header", "Expect:", "--upload-file", "-"];
        Ok(Self(curl(client).args(options).stdin(File::open("/dev/zero")?).spawn()?))
    }

    /// Ends the transfer. Fails if it has ended before.
    pub(super) fn stop(mut self) -> Result<()> {
        ensure!(self.0.try_wait()?.is_none(), "a transfer has failed");
        Ok(())
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

fn curl(client: &Client) -> Command {
    let mut command = Command::new("curl");
    command.args(["--disable", "--silent", "--show-error", "--fail", "--insecure", "--noproxy", "*"]);
    command.args(["--connect-to", &format!("::{}", client.proxy), &format!("https://{HOST}/endless")]);
    command.args(client.cookie.iter().flat_map(|cookie| ["--cookie", cookie]));
    client.host.configure(&mut command);
    command
}
