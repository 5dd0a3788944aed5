//! Starts tasks so that they share the compiled code of the runtime.
//!
//! The compiler copies tokio's code of a task for each type of future or closure, about 8 kB in an unoptimised build. These
//! functions hide the type in a box. This costs an allocation for each task, so code that starts a task for each request or
//! connection of a visitor calls tokio directly.

use std::{
    any::Any,
    io,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::task::{JoinError, JoinHandle};

/// Nice value of background work. If the CPU is busy, it gets about a tenth of it.
const NICE: i32 = 10;

/// The result of blocking work, without its type.
type AnyOutput = Box<dyn Any + Send>;

/// Starts a task like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(boxed(future))
}

/// Hides the type of a future, for the `spawn` of a `JoinSet`, a `TaskTracker` or another runtime.
pub fn boxed<T>(future: impl Future<Output = T> + Send + 'static) -> Pin<Box<dyn Future<Output = T> + Send>> {
    Box::pin(future)
}

/// Starts work on a thread that can block, like [`tokio::task::spawn_blocking`]. It starts immediately, and continues if the
/// result is dropped.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BlockingTask<T> {
    BlockingTask { handle: start_blocking(Box::new(move || Box::new(work()))), output: PhantomData }
}

/// Runs long work on a new thread with a low priority, so that it does not delay requests. It continues if the future is dropped.
///
/// # Errors
/// The thread can't be started, or the work has panicked.
pub async fn in_background<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (reply, answer) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        // On Linux, this applies only to the current thread. If it fails, the work runs with normal priority.
        let _ = rustix::process::setpriority_process(None, NICE);
        let _ = reply.send(work());
    })?;
    answer.await.map_err(io::Error::other)
}

#[inline(never)]
fn start_blocking(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(work)
}

/// Waits for the result of [`spawn_blocking`]. It fails if the work has panicked, or if the runtime stopped before it started.
#[derive(Debug)]
pub struct BlockingTask<T> {
    handle: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = Pin::new(&mut self.handle).poll(context);
        polled.map_ok(|output| *output.downcast().expect("the work returns this type"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tasks_return_their_results() {
        assert_eq!(spawn(async { 7 }).await.expect("no panic"), 7);
        assert_eq!(spawn_blocking(|| "done").await.expect("no panic"), "done");
    }

    #[tokio::test]
    async fn blocking_work_runs_although_nothing_waits_for_it() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(move || sender.send(7)));
        assert_eq!(receiver.await, Ok(7));
    }

    #[tokio::test]
    async fn a_panic_of_blocking_work_is_an_error() {
        let result = spawn_blocking::<()>(|| panic!("on purpose")).await;
        assert!(result.is_err_and(|error| error.is_panic()));
    }
}
