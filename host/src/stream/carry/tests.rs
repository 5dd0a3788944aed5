use pangolin_core::ResourceId;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, duplex},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
    time::sleep,
};

use super::*;
use crate::{stalls::StallLimiter, stream::KernelStream};

/// Returns both ends of a TCP connection on this host.
async fn connection() -> (TcpStream, KernelStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let (near, far) = tokio::join!(TcpStream::connect(address), listener.accept());
    (near.expect("connected"), KernelStream::new(far.expect("accepted").0))
}

/// Returns the sockets of a client and a target, and the task between them.
async fn carried(idle: Option<Duration>) -> (TcpStream, TcpStream, JoinHandle<Carried>) {
    let (client, mut near) = connection().await;
    let (target, mut far) = connection().await;
    let limits = CarryLimits { idle, ..CarryLimits::default() };
    (client, target, tokio::spawn(async move { carry(&mut near, &mut far, limits).await }))
}

fn reset(socket: TcpStream) {
    socket.set_zero_linger().expect("set");
}

/// Returns the received bytes, and the error that follows them.
async fn receive(socket: &mut TcpStream) -> (Vec<u8>, Option<io::ErrorKind>) {
    let mut bytes = Vec::new();
    let end = socket.read_to_end(&mut bytes).await;
    (bytes, end.err().map(|error| error.kind()))
}

const RESET: Option<io::ErrorKind> = Some(io::ErrorKind::ConnectionReset);

#[tokio::test]
async fn each_direction_ends_separately() {
    let (mut client, mut target, carrying) = carried(None).await;
    client.write_all(b"question").await.expect("written");
    client.shutdown().await.expect("half closed");
    assert_eq!(receive(&mut target).await, (b"question".to_vec(), None));
    target.write_all(b"answer").await.expect("written");
    drop(target);
    assert_eq!(receive(&mut client).await, (b"answer".to_vec(), None));
    let carried = carrying.await.expect("no panic");
    assert!(matches!(carried, Carried { end: End::Complete, has_response: true }), "{carried:?}");
}

#[tokio::test]
async fn a_reset_follows_the_bytes_before_it() {
    let (mut client, mut target, carrying) = carried(None).await;
    target.write_all(b"a part").await.expect("written");
    reset(target);
    assert_eq!(receive(&mut client).await, (b"a part".to_vec(), RESET));
    assert!(matches!(carrying.await.expect("no panic").end, End::FarFailed(_)));

    let (client, mut target, carrying) = carried(None).await;
    reset(client);
    assert_eq!(receive(&mut target).await, (Vec::new(), RESET));
    assert!(matches!(carrying.await.expect("no panic").end, End::NearFailed(_)));
}

#[tokio::test]
async fn a_reset_that_a_write_has_found_is_no_orderly_end() {
    let (peer, mut stream) = connection().await;
    reset(peer);
    while stream.write_all(b"more").await.is_ok() {}
    assert_eq!(stream.read(&mut [0]).await.err().map(|error| error.kind()), RESET);
}

#[tokio::test]
async fn a_response_before_the_end_of_an_upload_is_delivered() {
    for half_closes in [true, false] {
        let (client, mut target, carrying) = carried(None).await;
        let (mut responses, mut upload) = client.into_split();
        let uploading = tokio::spawn(async move { while upload.write_all(&[0; 10_000]).await.is_ok() {} });
        target.read_exact(&mut [0; 10]).await.expect("read");
        target.write_all(b"too large").await.expect("written");
        if half_closes {
            target.shutdown().await.expect("half closed");
        }
        reset(target);
        uploading.await.expect("the upload fails");
        let mut response = [0; 9];
        responses.read_exact(&mut response).await.expect("a response");
        assert_eq!(&response, b"too large");
        assert!(matches!(carrying.await.expect("no panic").end, End::FarFailed(_)));
    }
}

#[tokio::test]
async fn a_cancelled_download_is_reset() {
    let (mut client, mut target, carrying) = carried(None).await;
    target.write_all(b"the first part").await.expect("written");
    client.read_exact(&mut [0]).await.expect("read");
    // The kernel resets a connection that is closed with unread data.
    drop(client);
    assert_eq!(receive(&mut target).await, (Vec::new(), RESET));
    assert!(matches!(carrying.await.expect("no panic").end, End::NearFailed(_)));
}

#[tokio::test]
async fn a_failure_after_a_half_close_ends_the_connection() {
    let (mut client, mut target, carrying) = carried(None).await;
    client.shutdown().await.expect("half closed");
    assert_eq!(receive(&mut target).await, (Vec::new(), None));
    reset(client);
    assert!(matches!(carrying.await.expect("no panic").end, End::NearFailed(_)));
}

#[tokio::test]
async fn both_sides_are_reset_when_the_connection_is_idle_or_cancelled() {
    for is_cancelled in [false, true] {
        let (mut client, mut target, carrying) =
            carried((!is_cancelled).then_some(Duration::from_millis(50))).await;
        if is_cancelled {
            client.write_all(b"x").await.expect("written");
            target.read_exact(&mut [0]).await.expect("read");
            carrying.abort();
        } else {
            assert!(matches!(carrying.await.expect("no panic").end, End::Idle));
        }
        assert_eq!(receive(&mut client).await, (Vec::new(), RESET));
        assert_eq!(receive(&mut target).await, (Vec::new(), RESET));
    }
}

#[tokio::test]
async fn only_so_many_readers_can_pause() {
    let limiter = StallLimiter::new(8, CHECK_INTERVAL / 2);
    let download = async |pause| {
        let (mut client, mut near) = duplex(64);
        let (mut far, mut target) = duplex(64);
        let stalls = Some(limiter.account(ResourceId(1), [192, 0, 2, 1].into()));
        let carrying = async move {
            carry(&mut near, &mut far, CarryLimits { stalls, ..CarryLimits::default() }).await.end
        };
        let sending = async move { target.write_all(&[7; 1000]).await };
        let reading = async move {
            sleep(pause).await;
            client.read_to_end(&mut Vec::new()).await.expect("read")
        };
        let (end, _, length) = tokio::join!(carrying, sending, reading);
        (matches!(end, End::Stalled), length == 1000)
    };
    let long = CHECK_INTERVAL * 2;
    let short = Duration::ZERO;
    let (first, second, third) = tokio::join!(download(long), download(long), download(short));
    // One address has an eighth of the limit.
    let mut paused = [first, second];
    paused.sort_unstable();
    assert_eq!((paused, third), ([(false, true), (true, false)], (false, true)));
    assert_eq!(limiter.stalled(), 0);
}

#[tokio::test]
async fn a_side_can_be_silent_for_longer_than_it_can_stop_reading() {
    let limit = Duration::from_millis(100);
    let (_client, mut near) = connection().await;
    let (mut target, mut far) = connection().await;
    let limits = CarryLimits { blocked: Some(limit), ..CarryLimits::default() };
    let carrying = tokio::spawn(async move { carry(&mut near, &mut far, limits).await.end });
    sleep(3 * limit).await;
    assert!(!carrying.is_finished());
    while target.write_all(&[0; 1 << 16]).await.is_ok() {}
    assert!(matches!(carrying.await.expect("no panic"), End::Idle));
}

/// A stream from a node that has sent its bytes and then closed it. As between nodes, only a read shows how it has ended.
struct Closed {
    bytes: Bytes,
    is_reset: bool,
}

impl ByteStream for Closed {
    fn reset(&self) {}

    fn reset_at_crash(&self) {}

    fn undelivered(&self) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }
}

impl AsyncRead for Closed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.bytes.is_empty() && self.is_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let length = self.bytes.len().min(buffer.remaining());
        buffer.put_slice(&self.bytes.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Closed {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[tokio::test]
async fn a_waiting_request_is_discarded_after_a_reset_and_delivered_after_an_orderly_end() {
    let request = Bytes::from_iter((0..100_000_u32).map(|number| number as u8));
    for (is_reset, expected) in [(true, &[][..]), (false, &request[..])] {
        let mut near = Closed { bytes: request.clone(), is_reset };
        let (mut target, mut far) = duplex(1000);
        let carrying = tokio::spawn(async move { carry_requests(&mut near, &mut far).await });
        let mut received = Vec::new();
        target.read_to_end(&mut received).await.expect("read");
        assert!(received == expected, "{} bytes", received.len());
        drop(target);
        carrying.await.expect("no panic");
    }
}
