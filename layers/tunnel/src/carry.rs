//! Copies bytes between two streams. A response arrives even if its sender has already closed the connection.

use std::{
    io,
    pin::pin,
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf, split},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

/// Buffer for each direction, in bytes.
const BUFFER: usize = 64 * 1024;
/// How long a side can continue to send after the other side has closed the connection.
const LINGER: Duration = Duration::from_secs(30);
/// After this many discarded bytes, each read is followed by a pause. Otherwise, a cancelled download would be read at the
/// speed of the local network, and leave no CPU time for other connections.
const DISCARD_FAST: usize = 16 << 20;
const DISCARD_PAUSE: Duration = Duration::from_millis(50);
/// Bytes that were written so recently might still be in transit, also if both hosts are busy. A reset would discard them.
const DELIVERY: Duration = Duration::from_secs(2);

/// Copies bytes in both directions until both have ended.
///
/// A side that closes the connection while the other one is still sending has often responded before, such as a web
/// server that rejects an upload. That response is delivered, and the rest of the upload is discarded.
///
/// # Errors
/// A connection failed. The caller should reset both, so that neither side treats this as an orderly end.
pub async fn carry<A, B>(near: &mut A, far: &mut B) -> io::Result<()>
where
    A: AsyncRead + AsyncWrite + Unpin,
    B: AsyncRead + AsyncWrite + Unpin,
{
    let ((near_in, near_out), (far_in, far_out)) = (split(near), split(far));
    let (outward_ended, inward_ended) = (CancellationToken::new(), CancellationToken::new());
    let mut outward = pin!(one_way(near_in, far_out, &outward_ended, &inward_ended));
    let mut inward = pin!(one_way(far_in, near_out, &inward_ended, &outward_ended));
    tokio::select! {
        ended = &mut outward => finish(ended, inward).await,
        ended = &mut inward => finish(ended, outward).await,
    }
}

/// A connection that failed.
struct Broken {
    error: io::Error,
    /// When the last bytes from it were written to the other side.
    written: Option<Instant>,
}

/// Waits for the second direction. If the first one failed, the second one only gets the time to deliver what was
/// written.
async fn finish(
    first: Result<(), Broken>,
    second: impl Future<Output = Result<(), Broken>>,
) -> io::Result<()> {
    let Err(Broken { error, written }) = first else {
        return second.await.map_err(|broken| broken.error);
    };
    let rest = written.map_or(Duration::ZERO, |at| DELIVERY.saturating_sub(at.elapsed()));
    tokio::select! {
        _ = second => {}
        () = sleep(rest) => {}
    }
    Err(error)
}

/// Copies bytes in one direction. It cancels `ended` when it ends; the other direction cancels `other_ended`.
async fn one_way<R, W>(
    mut from: ReadHalf<R>,
    mut to: WriteHalf<W>,
    ended: &CancellationToken,
    other_ended: &CancellationToken,
) -> Result<(), Broken>
where
    R: AsyncRead,
    W: AsyncWrite,
{
    let _ended = ended.clone().drop_guard();
    let mut buffer = vec![0; BUFFER];
    let mut written = None;
    loop {
        let length = from.read(&mut buffer).await.map_err(|error| Broken { error, written })?;
        if length == 0 {
            // If this fails, the other direction fails as well, or has already ended.
            let _ = to.shutdown().await;
            return Ok(());
        }
        if write(&mut to, &buffer[..length]).await.is_err() {
            break;
        }
        written = Some(Instant::now());
    }
    let discard = async {
        let mut discarded = 0_usize;
        while let length @ 1.. = from.read(&mut buffer).await? {
            discarded = discarded.saturating_add(length);
            if discarded > DISCARD_FAST {
                sleep(DISCARD_PAUSE).await;
            }
        }
        Ok(())
    };
    let limit = async {
        other_ended.cancelled().await;
        sleep(LINGER).await;
    };
    tokio::select! {
        discarded = discard => discarded.map_err(|error| Broken { error, written }),
        () = limit => Err(Broken { error: io::ErrorKind::BrokenPipe.into(), written }),
    }
}

/// Writes and flushes, because some streams buffer bytes until then.
async fn write(to: &mut WriteHalf<impl AsyncWrite>, bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::duplex,
        net::{TcpListener, TcpStream},
    };

    use super::*;

    /// Both ends of a TCP connection on this host.
    async fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let (near, far) = tokio::join!(TcpStream::connect(address), listener.accept());
        (near.expect("connected"), far.expect("accepted").0)
    }

    #[tokio::test]
    async fn each_direction_ends_independently() {
        let ((mut client, mut near), (mut far, mut server)) = (duplex(64), duplex(64));
        let carrying = tokio::spawn(async move { carry(&mut near, &mut far).await });
        client.write_all(b"question").await.expect("written");
        client.shutdown().await.expect("half closed");
        let mut question = String::new();
        server.read_to_string(&mut question).await.expect("read");
        server.write_all(b"answer").await.expect("written");
        drop(server);
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("read");
        assert_eq!((question.as_str(), answer.as_str()), ("question", "answer"));
        carrying.await.expect("no panic").expect("an orderly end");
    }

    #[tokio::test]
    async fn a_response_before_the_end_of_an_upload_is_delivered() {
        for half_closes in [true, false] {
            let ((client, mut near), (mut far, mut server)) = (connection().await, connection().await);
            let carrying = tokio::spawn(async move {
                let _ = carry(&mut near, &mut far).await;
            });
            let (mut answers, mut upload) = client.into_split();
            let uploading =
                tokio::spawn(async move { while upload.write_all(&[0; 10_000]).await.is_ok() {} });
            server.read_exact(&mut [0; 10]).await.expect("read");
            server.write_all(b"too large").await.expect("written");
            if half_closes {
                server.shutdown().await.expect("half closed");
            }
            // Because of the unread bytes, this is a reset.
            drop(server);
            let mut answer = [0; 9];
            answers.read_exact(&mut answer).await.expect("an answer");
            assert_eq!(&answer, b"too large");
            uploading.abort();
            drop(answers);
            let _ = uploading.await;
            carrying.await.expect("it ends");
        }
    }

    #[tokio::test]
    async fn a_cancelled_download_is_not_read_at_full_speed() {
        let ((client, mut near), (mut far, mut server)) = (duplex(BUFFER), duplex(BUFFER));
        drop(client);
        tokio::spawn(async move { carry(&mut near, &mut far).await });
        server.write_all(&vec![0; DISCARD_FAST]).await.expect("discarded");
        let rest = vec![0; DISCARD_FAST / 2];
        assert!(tokio::time::timeout(DISCARD_PAUSE * 10, server.write_all(&rest)).await.is_err());
    }

    #[tokio::test]
    async fn a_broken_connection_is_an_error() {
        let ((_client, mut near), (mut far, server)) = (connection().await, connection().await);
        server.set_zero_linger().expect("set");
        drop(server);
        carry(&mut near, &mut far).await.expect_err("reset");
    }
}
