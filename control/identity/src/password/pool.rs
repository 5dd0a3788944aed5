//! The threads that compute all hashes of the process. Their number limits the memory and the processor time for hashes.
//!
//! Each caller has its own queue, and the queues take turns. So a caller with many jobs delays others by only one hash.

use std::{collections::VecDeque, net::IpAddr, num::NonZero, sync::LazyLock, thread};

use pangolin_host::refusals::{Limit, LimitRefusal};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::HashError;

/// Most callers that wait. With two cores, the first job of the last one waits about 20 s.
const CALLERS_MAX: usize = 1024;
/// Most waiting jobs of one caller. The people of a large office share one address.
const JOBS_MAX: usize = 512;
/// With this many waiting jobs, only callers without one can add one. So a few callers can't keep the others out.
const CROWDED_JOBS: usize = 2048;
/// Nice value of the threads, so that requests have priority.
const NICE: i32 = 10;

/// The pool of the process, with one thread per two processors.
pub(super) static POOL: LazyLock<Pool> = LazyLock::new(|| {
    let processors = thread::available_parallelism().map_or(1, NonZero::get);
    Pool::new((processors / 2).max(1))
});

/// The party for which a hash is computed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// Visitors from this network.
    Network(IpAddr),
    /// Clients of the API that change the organisation with this ID.
    Organisation(String),
    /// All connectors whose secret has an imported hash.
    Connectors,
}

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs on a limited number of threads, which exist only while there are jobs.
pub(super) struct Pool {
    threads_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The first queue is next. None is empty.
    queues: VecDeque<(Caller, VecDeque<Job>)>,
    threads: usize,
}

impl Pool {
    fn new(threads_max: usize) -> Self {
        Self { threads_max, state: Mutex::default() }
    }

    /// Runs a job when its turn has come, unless the future is dropped before that.
    pub(super) async fn run<T: Send + 'static>(
        &'static self,
        caller: Caller,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, HashError> {
        let (sender, result) = oneshot::channel();
        let job = move || {
            if !sender.is_closed() {
                let _ = sender.send(job());
            }
        };
        self.add(caller, Box::new(job))?;
        result.await.map_err(|_| HashError::Busy)
    }

    fn add(&'static self, caller: Caller, job: Job) -> Result<(), HashError> {
        let mut state = self.state.lock();
        if state.threads < self.threads_max {
            match thread::Builder::new().name("passwords".into()).spawn(|| self.work()) {
                Ok(_) => state.threads += 1,
                Err(_) if state.threads == 0 => return Err(HashError::Busy),
                Err(_) => {}
            }
        }
        let has_room = state.queues.len() < CALLERS_MAX;
        let is_crowded = state.queues.iter().map(|(_, jobs)| jobs.len()).sum::<usize>() >= CROWDED_JOBS;
        match state.queues.iter_mut().find(|(known, _)| *known == caller) {
            Some((_, jobs)) if jobs.len() < JOBS_MAX && !is_crowded => jobs.push_back(job),
            None if has_room => state.queues.push_back((caller, VecDeque::from([job]))),
            _ => {
                LimitRefusal::at(Limit::PasswordChecks).record();
                return Err(HashError::Busy);
            }
        }
        Ok(())
    }

    fn work(&self) {
        // If this fails, the thread has normal priority.
        let _ = rustix::process::nice(NICE);
        while let Some(job) = self.next_job() {
            // A job that panics must not reduce the number of threads permanently.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
        }
    }

    /// Returns the next job. If there is none, the calling thread must end.
    fn next_job(&self) -> Option<Job> {
        let mut state = self.state.lock();
        let Some((caller, mut jobs)) = state.queues.pop_front() else {
            state.threads -= 1;
            return None;
        };
        let job = jobs.pop_front();
        if !jobs.is_empty() {
            state.queues.push_back((caller, jobs));
        }
        job
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn caller(number: usize) -> Caller {
        Caller::Organisation(number.to_string())
    }

    /// Returns a pool whose threads are all occupied until the senders are dropped.
    fn occupied(threads: usize) -> (&'static Pool, Vec<mpsc::Sender<()>>) {
        let pool: &'static Pool = Box::leak(Box::new(Pool::new(threads)));
        let occupy = |_| {
            let (release, released) = mpsc::channel();
            let (start, started) = mpsc::channel();
            let job = move || {
                start.send(()).expect("the test waits");
                let _ = released.recv();
            };
            pool.add(caller(0), Box::new(job)).expect("room");
            started.recv().expect("started");
            release
        };
        (pool, (0..threads).map(occupy).collect())
    }

    #[test]
    fn a_caller_with_a_full_queue_delays_others_by_one_job() {
        let (pool, release) = occupied(1);
        let (done, order) = mpsc::channel();
        let add = |number| {
            let done = done.clone();
            pool.add(caller(number), Box::new(move || done.send(number).expect("the test waits")))
        };
        for _ in 0..JOBS_MAX {
            assert_eq!(add(1), Ok(()));
        }
        assert_eq!((add(1), add(2), add(3)), (Err(HashError::Busy), Ok(()), Ok(())));
        drop((release, done));
        let order: Vec<usize> = order.iter().collect();
        assert_eq!((&order[..5], order.len()), (&[1, 2, 3, 1, 1][..], JOBS_MAX + 2));
    }

    #[test]
    fn a_crowded_pool_accepts_one_job_of_each_further_caller() {
        let (pool, _release) = occupied(1);
        let fill = |number| {
            (0..CROWDED_JOBS).take_while(|_| pool.add(caller(number), Box::new(|| {})).is_ok()).count()
        };
        assert_eq!([1, 2, 3, 4, 5, 6].map(fill), [512, 512, 512, 512, 1, 1]);
    }

    #[test]
    fn threads_and_callers_are_limited() {
        let (pool, _release) = occupied(2);
        for number in 0..CALLERS_MAX {
            assert_eq!(pool.add(caller(number), Box::new(|| {})), Ok(()));
        }
        assert_eq!(pool.add(caller(CALLERS_MAX), Box::new(|| {})), Err(HashError::Busy));
        let state = pool.state.lock();
        assert_eq!((state.threads, state.queues.len()), (2, CALLERS_MAX));
    }
}
