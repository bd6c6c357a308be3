//! Asks nodes what their events leave out: the files that a host collects, and the exports in the
//! store. An answer may take a while, so the events of a node do not wait for it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::collected::{self, Collected};
use super::follow::{LINE_MAX, now_ms, send};
use super::observation::{Observation, What};
use super::stored_exports;
use crate::cluster::lock;
use crate::engine::{Engine, ExecRequest};

/// The pause between two looks for an expiry. No event reports one that nobody collects.
const EXPIRY_PAUSE: Duration = Duration::from_secs(2);

/// What keeps nodes from renewing their exports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeFaults {
    /// The nodes that are not running.
    pub(super) down: BTreeSet<String>,
    pub(super) cuts: BTreeSet<(String, String)>,
}

impl NodeFaults {
    fn separate(&self, host: &str, other: &str) -> bool {
        let is_pair =
            |(a, b): &(String, String)| [a, b] == [host, other] || [b, a] == [host, other];
        self.down.contains(host) || self.cuts.iter().any(is_pair)
    }
}

/// Asks the agent of one running node.
pub(super) struct Questioner {
    pub(super) engine: Engine,
    pub(super) container: String,
    pub(super) host: String,
    /// The toolkit's name for the node, such as `h1`.
    pub(super) numbered: String,
    pub(super) agent_flags: Vec<String>,
    /// Marks the commands in the node.
    pub(super) mark: String,
    pub(super) sender: mpsc::Sender<Observation>,
}

impl Questioner {
    /// Reports the files of the host after each of its `news`.
    pub(super) async fn follow_files(&self, mut news: watch::Receiver<()>) {
        let mut last = None;
        while news.changed().await.is_ok() {
            let answer = self.ask(collected::QUESTION).await;
            let Some(collected) = Collected::read(&answer) else { continue };
            if last.replace(collected.clone()).as_ref() != Some(&collected) {
                send(&self.sender, now_ms(), &self.host, What::Collected(collected)).await;
            }
        }
    }

    /// Reports the exports in the store while this host `leads`, so that only one node is asked.
    pub(super) async fn follow_store(
        &self,
        mut leads: watch::Receiver<bool>,
        mut news: watch::Receiver<()>,
        mut faults: watch::Receiver<NodeFaults>,
    ) {
        let mut last = None;
        while leads.wait_for(|leads| *leads).await.is_ok() {
            news.mark_unchanged();
            let mut asks_again = true;
            if let Some(exports) = stored_exports::read(&self.ask(stored_exports::QUESTION).await) {
                let mut mortal = exports.iter().filter(|export| export.lifetime.is_some());
                asks_again =
                    mortal.any(|export| faults.borrow().separate(&export.from, &self.host));
                if last.replace(exports.clone()).as_ref() != Some(&exports) {
                    send(&self.sender, now_ms(), "", What::Exports(exports)).await;
                }
            }

            tokio::select! {
                // Another leader may report something else meanwhile.
                _ = leads.changed() => last = None,
                Ok(()) = news.changed() => {}
                Ok(()) = faults.changed() => {}
                () = sleep(EXPIRY_PAUSE), if asks_again => {}
            }
        }
    }

    /// Returns what a script prints, as far as it gets.
    async fn ask(&self, script: &str) -> Vec<u8> {
        let mut argv = ["sh", "-c", script, "sh"].map(str::to_owned).to_vec();
        argv.extend_from_slice(&self.agent_flags);
        let request = ExecRequest { argv, env: vec![self.mark.clone()] };

        let mut output = Vec::new();
        let mut starting = lock::freezing(&self.numbered).await.ok();
        let Ok(mut pieces) = self.engine.stream(&self.container, request).await else {
            return output;
        };
        while output.len() < LINE_MAX
            && let Some(Ok(piece)) = pieces.next().await
        {
            // The first output shows that the command has started.
            drop(starting.take());
            output.extend(piece);
        }
        output
    }
}
