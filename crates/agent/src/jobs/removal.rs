//! The job that takes this host's agent out of service. It reports to the store by itself.

use std::path::Path;
use std::time::Duration;

use crate::api::{socket, status};
use crate::installation::Error;
use crate::installation::removal::{self, Starter};
use quorate_base::ident::HostName;
use quorate_base::store::{Op, Store, StoreError, Txn};
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::store_access;
use quorate_exchange::jobs::End;
use quorate_exchange::jobs::removal::Progress;

/// How often a report is sent. The voters may be electing a leader.
const TRIES: usize = 5;
const AGAIN: Duration = Duration::from_secs(1);

pub(super) async fn remove(state_dir: &Path, uninstall: bool) -> Result<End, Error> {
    let status = status::ask(state_dir).map_err(Error::of("ask the agent"))?;
    let host = HostName::parse(&status.host).map_err(Error::of("ask the agent"))?;
    let starter = Starter::of(status.pid).await;
    if uninstall && starter != Starter::Service {
        return Err(Error("its agent is not quorate.service; leave out --uninstall".into()));
    }
    let Ok(Answer::StoreAccess(access)) = socket::ask_cluster(state_dir, &Request::StoreAccess)
    else {
        return Err(Error("its agent does not know its store".into()));
    };
    let store = store_access::connect(*access);

    report(&*store, &host, Progress::Begun).await;
    let done = async {
        removal::stop(state_dir, starter).await?;
        if !uninstall {
            return Ok(Progress::Stopped);
        }
        removal::uninstall().await.map(|()| Progress::Uninstalled)
    };
    let done: Result<Progress, Error> = done.await;
    let progress = done.as_ref().map_or_else(|why| Progress::Failed(why.0.clone()), Clone::clone);
    report(&*store, &host, progress).await;
    done.map(|_| End::Exit(0))
}

/// If no report arrives, the caller treats the host as one that it could not reach.
async fn report(store: &dyn Store, host: &HostName, progress: Progress) {
    let put = Op::Put { key: Progress::key(host), value: progress.encode(), lease: None };
    for _ in 0..TRIES {
        let written = store.txn(Txn { when: Vec::new(), then: vec![put.clone()] }).await;
        if !matches!(written, Err(StoreError::Unavailable(_))) {
            return;
        }
        tokio::time::sleep(AGAIN).await;
    }
}
