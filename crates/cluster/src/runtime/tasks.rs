//! Named tasks that run as long as this host takes part in the cluster. If a task ends
//! unexpectedly, the agent is notified so that it can restart or exit. Without this notification, a
//! broken agent would keep its place in the cluster.

use std::collections::HashMap;

use tokio::task::{Id, JoinError, JoinSet};

use quorate_base::task;

/// A set of tasks that should all run until the agent shuts down.
#[derive(Default)]
pub(super) struct Tasks {
    tasks: JoinSet<()>,
    names: HashMap<Id, &'static str>,
}

impl Tasks {
    /// Starts a task. `name` identifies the task in error messages.
    pub(super) fn start(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.names.insert(task::spawn_in(&mut self.tasks, task).id(), name);
    }

    /// Waits until a task ends by itself, and returns its name and the reason. Without tasks, it
    /// waits for ever.
    pub(super) async fn lost(&mut self) -> String {
        let Some(ended) = self.tasks.join_next_with_id().await else {
            return std::future::pending().await;
        };
        let (id, how) = match ended {
            Ok((id, ())) => (id, "ended unexpectedly".to_owned()),
            Err(error) => (error.id(), why(error)),
        };
        format!("the task `{}` {how}", self.names.get(&id).unwrap_or(&"unknown"))
    }

    /// Ends all tasks, and returns after they have ended.
    pub(super) async fn end(mut self) {
        // Wait for the aborted tasks, since they keep the state directory locked until they end.
        self.tasks.shutdown().await;
    }
}

fn why(error: JoinError) -> String {
    let Ok(panic) = error.try_into_panic() else { return "was cancelled".into() };
    let words = panic.downcast_ref::<String>().map(String::as_str);
    let words = words.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("panicked: {}", words.unwrap_or("no message"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn task_that_ends_is_reported_and_the_others_continue() {
        let mut loops = Tasks::default();
        loops.start("members", std::future::pending());
        loops.start("name-claim", async { panic!("no {}", "lease") });
        assert_eq!(loops.lost().await, "the task `name-claim` panicked: no lease");
        loops.start("certificates", async {});
        assert_eq!(loops.lost().await, "the task `certificates` ended unexpectedly");
        let more = tokio::time::timeout(std::time::Duration::from_secs(1), loops.lost());
        assert!(more.await.is_err(), "the first task still runs");
        loops.end().await;
    }

    #[tokio::test]
    async fn ended_tasks_release_their_values() {
        let (sender, receiver) = tokio::sync::oneshot::channel::<()>();
        let mut loops = Tasks::default();
        loops.start("a holder", async move {
            let _held = sender;
            std::future::pending().await
        });
        loops.end().await;
        assert!(receiver.await.is_err(), "the task has dropped its sender");
    }
}
