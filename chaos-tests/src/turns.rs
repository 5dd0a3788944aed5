//! Limits the number of tests that run clusters at the same time, however many threads the tests have.
//!
//! Too many nodes delay each other's heartbeats and disk writes, so that tests fail although the product works.

use std::{
    cell::RefCell,
    num::NonZeroUsize,
    sync::{Arc, Condvar, LazyLock, Mutex, PoisonError, Weak},
};

/// Tests mostly wait for their nodes, so a processor is enough for several.
const TURNS_PER_PROCESSOR: usize = 2;
/// More processors don't help, because all nodes write to one disk.
const TURNS_MAX: usize = 16;

static TURNS: LazyLock<Arc<Turns>> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    // The cluster that tests share keeps one until the process ends.
    Turns::new(TURNS_MAX.min(TURNS_PER_PROCESSOR * processors) + 1)
});

thread_local! {
    static OWN_TURN: RefCell<Weak<Turn>> = const { RefCell::new(Weak::new()) };
}

#[derive(Debug)]
struct Turns {
    free: Mutex<usize>,
    returned: Condvar,
}

/// The right to run clusters. Dropping it passes it to a waiting thread.
#[derive(Debug)]
pub(crate) struct Turn(Arc<Turns>);

/// Blocks until this thread can run a cluster. All clusters of a thread share one turn, so a test never waits for itself.
pub(crate) fn wait_for_turn() -> Arc<Turn> {
    TURNS.wait()
}

impl Turns {
    fn new(count: usize) -> Arc<Self> {
        Arc::new(Self { free: Mutex::new(count), returned: Condvar::new() })
    }

    fn wait(self: &Arc<Self>) -> Arc<Turn> {
        if let Some(turn) = OWN_TURN.with_borrow(Weak::upgrade) {
            return turn;
        }
        let free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        let mut free =
            self.returned.wait_while(free, |free| *free == 0).unwrap_or_else(PoisonError::into_inner);
        *free -= 1;
        let turn = Arc::new(Turn(Arc::clone(self)));
        OWN_TURN.set(Arc::downgrade(&turn));
        turn
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *self.0.free.lock().unwrap_or_else(PoisonError::into_inner) += 1;
        self.0.returned.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn threads_with_two_clusters_each_stay_within_the_limit_and_all_finish() {
        let turns = Turns::new(2);
        let running = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for _ in 0..16 {
                scope.spawn(|| {
                    let _first = turns.wait();
                    let _second = turns.wait();
                    assert!(running.fetch_add(1, Ordering::SeqCst) < 2);
                    std::thread::sleep(std::time::Duration::from_millis(2));
                    running.fetch_sub(1, Ordering::SeqCst);
                });
            }
        });
        assert_eq!(*turns.free.lock().unwrap(), 2);
    }
}
