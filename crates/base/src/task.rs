//! Starts tasks of tokio. Its own functions compile 10 to 25 KB of machine code for each type of
//! future or closure. These box the work first, so that all callers share one copy.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet};

type BoxedTask = Pin<Box<dyn Future<Output = ()> + Send>>;
type BoxedOutput = Box<dyn Any + Send>;

/// Like [`tokio::spawn`].
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    fn start(task: BoxedTask) -> JoinHandle<()> {
        tokio::spawn(task)
    }
    start(Box::pin(task))
}

/// Like [`JoinSet::spawn`].
pub fn spawn_in(
    set: &mut JoinSet<()>,
    task: impl Future<Output = ()> + Send + 'static,
) -> AbortHandle {
    fn start(set: &mut JoinSet<()>, task: BoxedTask) -> AbortHandle {
        set.spawn(task)
    }
    start(set, Box::pin(task))
}

/// Like [`tokio::task::spawn_blocking`]: the work runs whether or not its result is awaited.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BlockingTask<T> {
    fn start(work: Box<dyn FnOnce() -> BoxedOutput + Send>) -> JoinHandle<BoxedOutput> {
        tokio::task::spawn_blocking(work)
    }
    BlockingTask { handle: start(Box::new(|| Box::new(work()))), output: PhantomData }
}

/// The future result of [`spawn_blocking`].
#[derive(Debug)]
pub struct BlockingTask<T> {
    handle: JoinHandle<BoxedOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let output = ready!(Pin::new(&mut self.handle).poll(context))?;
        Poll::Ready(Ok(*output.downcast().expect("the work has returned this type")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_result_or_its_panic() {
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");
        assert!(spawn_blocking::<()>(|| panic!("a mistake")).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn blocking_work_runs_without_being_awaited() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(|| sender.send(7)));
        assert_eq!(receiver.await, Ok(7));
    }
}
