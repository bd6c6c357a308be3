//! Checks that the store answers, and finds out why it does not.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::mirror::{Outage, Update};
use crate::invitation::voter_urls;
use quorate_base::store::{Store, StoreError};
use quorate_cluster::requests::StoreAccess;
use quorate_cluster::runtime::store_access;

/// Polling is needed, because nothing reports a cut cable or a frozen voter.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long the store may take to answer. An election is usually shorter.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Reads one key again and again, which succeeds only with a quorum. Reports each new result.
pub(super) async fn monitor(
    store: Arc<dyn Store>,
    mut access: StoreAccess,
    updates: mpsc::Sender<Update>,
) {
    let mut reported = None;
    // A slow read is never cancelled: its own time limit moves the watches to another voter.
    let mut read = Box::pin(voter_urls(&*store));
    loop {
        let answer = timeout(ANSWER_LIMIT, &mut read).await.ok();
        let has_ended = answer.is_some();
        let outage = match answer {
            Some(Ok(mut voters)) => {
                voters.retain(|url| !access.urls.contains(url));
                access.urls.extend(voters);
                None
            }
            Some(Err(error @ StoreError::Refused(_))) => Some(Outage::Lost(error.to_string())),
            Some(Err(_)) | None => Some(diagnose(&access).await),
        };
        if outage != reported {
            reported.clone_from(&outage);
            drop(updates.send(Update::Contact(outage)).await);
        }

        if has_ended {
            sleep(CHECK_INTERVAL).await;
            read.set(voter_urls(&*store));
        }
    }
}

async fn diagnose(access: &StoreAccess) -> Outage {
    match store_access::probe(access.clone()).await {
        Some(cluster) if cluster.quorum => Outage::Lost("the store is slow to answer".to_owned()),
        Some(cluster) => {
            Outage::NoQuorum(quorate_cluster::missing_voters(&cluster).unwrap_or_default())
        }
        None => Outage::Lost(format!(
            "no voter answers at {}; `quorate cluster status` also checks your login",
            access.urls.join(", ")
        )),
    }
}
