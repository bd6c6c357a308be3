//! Reads the facts of this host, keeps them up to date, and writes them to the store.
//!
//! Reading them starts no program and uses no network, so it cannot hang.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use self::netlink::Changes;
use super::watch::{Aside, FileWatcherHandle};
use quorate_base::facts::{Facts, Limits, Machine, Network, OsRelease};
use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_base::task;
use quorate_exchange::exports::OperatorSettings;

mod netlink;
mod publisher;

/// The places of `os-release`. The first one counts, and is usually a link to the second.
const OS_RELEASE: [&str; 2] = ["/etc/os-release", "/usr/lib/os-release"];
/// How long changes are collected. A new address and its route then count as one change.
const COLLECT: Duration = Duration::from_secs(1);

/// Reads the facts once. Starts no program, and asks only the kernel and `os-release`.
pub fn read() -> Facts {
    Known::read().facts()
}

/// Returns the current facts, and starts the tasks that update and publish them. The tasks end when
/// the last receiver is dropped. With `noop`, nothing is published.
pub(crate) fn start(
    store: Arc<dyn Store>,
    host: HostName,
    noop: bool,
    site: watch::Receiver<Arc<OperatorSettings>>,
    files: FileWatcherHandle,
) -> watch::Receiver<Arc<Facts>> {
    // Subscribe before reading, so that no change is missed.
    let changes = Changes::subscribe();
    let known = Known::read();
    let (sender, facts) = watch::channel(Arc::new(known.facts()));
    // The publisher has its own channel, because its receiver must not keep the tasks alive.
    let (to_publisher, to_publish) = watch::channel(facts.borrow().clone());
    if !noop {
        task::spawn(publisher::run(store, host, to_publish, site));
    }
    task::spawn(async move {
        tokio::select! {
            () = sender.closed() => {}
            () = follow(known, changes, files, [&sender, &to_publisher]) => {}
        }
    });
    facts
}

/// Reads the facts again after each change, and sends them if they differ.
async fn follow(
    mut known: Known,
    mut changes: Changes,
    files: FileWatcherHandle,
    senders: [&watch::Sender<Arc<Facts>>; 2],
) {
    let mut os_release = Aside::new(files);
    os_release.watch(OS_RELEASE.map(Into::into).into()).await;
    // The file may have changed before its watch began.
    known.read_os();
    loop {
        let facts = Arc::new(known.facts());
        for sender in senders.iter().filter(|sender| *sender.borrow() != facts) {
            sender.send_replace(facts.clone());
        }
        tokio::select! {
            () = changes.next() => {}
            () = os_release.changed() => {}
        }
        tokio::time::sleep(COLLECT).await;
        changes.take();
        let reading = task::spawn_blocking(move || {
            known.read_os();
            known.read_network();
            known
        });
        let Ok(read) = reading.await else { return };
        known = read;
    }
}

/// The last values that could be read.
struct Known {
    machine: Machine,
    network: Network,
}

impl Known {
    fn read() -> Known {
        let (kernel, limits) = (nix::sys::utsname::uname().ok(), Limits(read_text));
        let machine = Machine {
            os: None,
            arch: kernel.map(|it| it.machine().to_string_lossy().into_owned()),
            kernel: kernel.map(|it| it.release().to_string_lossy().into_owned()),
            // A chroot may lack /sys.
            cpus: limits
                .cpus()
                .or_else(|| Some(std::thread::available_parallelism().ok()?.get() as u64)),
            memory_mb: limits.memory_mb(),
        };
        let mut known = Known { machine, network: Network::default() };
        known.read_os();
        known.read_network();
        known
    }

    fn read_os(&mut self) {
        // The file is empty for a moment while a program rewrites it.
        if let Some(text) = OS_RELEASE.into_iter().find_map(read_text).filter(|it| !it.is_empty()) {
            self.machine.os = Some(OsRelease::parse(&text));
        }
    }

    fn read_network(&mut self) {
        match netlink::interfaces() {
            Ok(interfaces) => self.network.update(&interfaces),
            Err(error) => tracing::warn!(%error, "cannot read the addresses of this host"),
        }
    }

    fn facts(&self) -> Facts {
        Facts::of(&self.machine, &self.network)
    }
}

fn read_text(path: &str) -> Option<String> {
    Some(String::from_utf8_lossy_owned(std::fs::read(path).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::FileWatcher;
    use quorate_base::store::memory::MemoryStore;

    #[tokio::test]
    async fn facts_are_there_at_once_and_noop_stores_none() {
        let (store, (files, _events)) =
            (Arc::new(MemoryStore::new()), FileWatcher::start().unwrap());
        let (sites, site) = watch::channel(Arc::default());
        let begin = |host, noop| {
            start(store.clone(), HostName::parse(host).unwrap(), noop, site.clone(), files.clone())
        };
        let mut written = store.watch(&quorate_base::facts::prefix(), 1).await.unwrap();
        let (dry, real) = (begin("dry", true), begin("real", false));
        for name in ["arch", "kernel", "cpus", "memory_mb"] {
            assert_eq!(dry.borrow().values()[name], read().values()[name]);
        }
        written.recv().await.unwrap().unwrap();
        drop((dry, real, site));
        // The publisher holds the last receiver of the site until it ends.
        sites.closed().await;
        let stored = store.range(&quorate_base::facts::prefix()).await.unwrap().entries;
        assert_eq!(stored.iter().map(|one| &one.key).collect::<Vec<_>>(), ["/quorate/1/f/real"]);
    }
}
