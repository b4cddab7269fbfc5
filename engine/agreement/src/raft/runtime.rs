//! The async runtime for openraft. It is tokio's, unless the thread runs a simulation.

#![allow(unreachable_pub, reason = "openraft's types must be public")]

use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use openraft::{AsyncRuntime, TokioRuntime};
use rand_core::RngCore;

use crate::runtime::{Late, simulation};

/// The runtime; see the module.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Runtime;

/// A point in simulated or real time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Tick(Instant);

impl openraft::Instant for Tick {
    fn now() -> Self {
        Self(crate::runtime::now())
    }
}
impl Add<Duration> for Tick {
    type Output = Self;
    fn add(self, time: Duration) -> Self {
        Self(self.0 + time)
    }
}
impl AddAssign<Duration> for Tick {
    fn add_assign(&mut self, time: Duration) {
        self.0 += time;
    }
}
impl Sub<Duration> for Tick {
    type Output = Self;
    fn sub(self, time: Duration) -> Self {
        Self(self.0 - time)
    }
}
impl Sub for Tick {
    type Output = Duration;
    fn sub(self, other: Self) -> Duration {
        self.0 - other.0
    }
}
impl SubAssign<Duration> for Tick {
    fn sub_assign(&mut self, time: Duration) {
        self.0 -= time;
    }
}

/// A boxed future that waits for a task or a timer, simulated or real.
type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send + Sync>>;

/// Why a task has no result.
#[derive(Debug, thiserror::Error)]
pub enum Ended {
    /// The task of tokio panicked or was cancelled.
    #[error(transparent)]
    Real(tokio::task::JoinError),
    /// The simulation has dropped the task.
    #[error("the task was dropped")]
    Simulated,
}

/// The future that [`AsyncRuntime::Timeout`] requires.
pub struct Timeout<F> {
    future: Pin<Box<F>>,
    sleep: Boxed<()>,
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Late>;
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        self.sleep.as_mut().poll(cx).map(|()| Err(Late))
    }
}

/// The random number generator.
#[derive(Debug)]
pub struct Chance;

impl RngCore for Chance {
    fn next_u32(&mut self) -> u32 {
        u32::from_le_bytes(crate::runtime::random())
    }
    fn next_u64(&mut self) -> u64 {
        u64::from_le_bytes(crate::runtime::random())
    }
    fn fill_bytes(&mut self, out: &mut [u8]) {
        out.iter_mut().for_each(|byte| *byte = crate::runtime::random::<1>()[0]);
    }
    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), rand_core::Error> {
        self.fill_bytes(out);
        Ok(())
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = Ended;
    type JoinHandle<T: Send + 'static> = Boxed<Result<T, Ended>>;
    type Sleep = Boxed<()>;
    type Instant = Tick;
    type TimeoutError = Late;
    type Timeout<R, T: Future<Output = R> + Send> = Timeout<T>;
    type ThreadLocalRng = Chance;
    type OneshotSender<T: Send> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiver<T: Send> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        match simulation() {
            None => {
                let task = tokio::spawn(future);
                Box::pin(async move { task.await.map_err(Ended::Real) })
            }
            Some(world) => {
                let (end, ended) = oneshot::channel();
                world.spawn(Box::pin(async move {
                    // The send fails if nobody waits for the task, and then nobody needs the result.
                    let _ = end.send(future.await);
                }));
                Box::pin(async move { ended.await.map_err(|_| Ended::Simulated) })
            }
        }
    }

    fn sleep(time: Duration) -> Self::Sleep {
        Self::sleep_until(Tick(crate::runtime::now() + time))
    }

    fn sleep_until(deadline: Tick) -> Self::Sleep {
        match simulation() {
            Some(world) => world.sleep_until(deadline.0),
            None => Box::pin(tokio::time::sleep_until(deadline.0.into())),
        }
    }

    fn timeout<R, F: Future<Output = R> + Send>(time: Duration, future: F) -> Timeout<F> {
        Timeout { future: Box::pin(future), sleep: Self::sleep(time) }
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Tick, future: F) -> Timeout<F> {
        Timeout { future: Box::pin(future), sleep: Self::sleep_until(deadline) }
    }

    fn is_panic(ended: &Ended) -> bool {
        matches!(ended, Ended::Real(error) if error.is_panic())
    }

    fn thread_rng() -> Chance {
        Chance
    }

    fn oneshot<T: Send>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}
