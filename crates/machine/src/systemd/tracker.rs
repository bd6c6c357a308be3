//! Follows one unit for a resource, also across connections.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::select_all;
use tokio::sync::watch;

use super::manager::Manager;
use super::{Error, Unit, UnitName};
use crate::source::{Reporter, Source};

/// How long a service must run before its start counts as a success.
pub const PROBATION: Duration = Duration::from_secs(2);

/// The source of events for a unit. It reports when the unit goes up or down, and when systemd
/// reloads.
#[derive(Debug)]
pub struct Tracker {
    pub name: UnitName,
    latest: Mutex<Option<Unit>>,
    /// Further units whose changes count.
    others: watch::Sender<Vec<Unit>>,
}

impl Tracker {
    pub fn new(name: UnitName) -> Self {
        Tracker { name, latest: Mutex::default(), others: watch::Sender::default() }
    }

    /// Replaces the further units to follow.
    pub fn follow_also(&self, units: Vec<Unit>) {
        let channel = |unit: &Unit| Arc::as_ptr(&unit.activity);
        if !self.others.borrow().iter().map(channel).eq(units.iter().map(channel)) {
            self.others.send_replace(units);
        }
    }

    /// Finds the unit. A reload of systemd can give an alias another meaning.
    pub async fn load(&self) -> Result<Unit, Error> {
        let loaded = Unit::load(&self.name).await;
        *self.latest() = loaded.as_ref().ok().cloned();
        loaded
    }

    /// A digest of the state of the unit. A failed job does not change it, and
    /// neither does a crash loop that systemd keeps going.
    pub fn digest(&self) -> Option<u64> {
        let latest = self.latest();
        let Unit { manager, activity, .. } = latest.as_ref()?;
        let mut hasher = DefaultHasher::new();
        (manager.number, *manager.signals.reloads.borrow(), activity.borrow().works())
            .hash(&mut hasher);
        self.others.borrow().iter().for_each(|it| it.activity.borrow().works().hash(&mut hasher));
        Some(hasher.finish())
    }

    fn latest(&self) -> MutexGuard<'_, Option<Unit>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `begun` when the watch works. Then reports changes until systemd reloads, or there
    /// are other units to follow.
    async fn follow_until_reload(
        &self,
        reporter: &dyn Reporter,
        begun: impl FnOnce(),
    ) -> Result<(), Error> {
        let mut reloads = Manager::get(self.name.scope()).await?.signals.reloads.subscribe();
        let unit = self.load().await?;
        let mut others = self.others.subscribe();
        let all = [others.borrow_and_update().clone(), vec![unit.clone()]].concat();
        let reports = select_all(all.iter().map(|unit| Box::pin(report_changes(unit, reporter))));
        begun();
        tokio::select! {
            reloaded = unit.manager.while_open(reloads.changed()) => reloaded.map(drop),
            _ = others.changed() => Ok(()),
            _ = reports => Ok(()),
        }
    }
}

/// Returns a future that reports each change after this call, and never ends.
fn report_changes(unit: &Unit, reporter: &dyn Reporter) -> impl Future<Output = ()> {
    let mut activity = unit.activity.subscribe();
    let mut reported = activity.borrow_and_update().changes;
    async move {
        loop {
            let on_probation = activity.borrow().is_up_on_probation();
            tokio::select! {
                () = tokio::time::sleep(PROBATION), if on_probation => unit.end_probation(),
                _ = activity.changed() => {}
            }
            let changes = activity.borrow_and_update().changes;
            if std::mem::replace(&mut reported, changes) != changes {
                reporter.changed();
            }
        }
    }
}

#[async_trait]
impl Source for Tracker {
    async fn follow(&self, reporter: &dyn Reporter) {
        let mut is_first = true;
        loop {
            let connected = Manager::next_connection(self.name.scope());
            let mut report = || {
                if std::mem::take(&mut is_first) { reporter.watching() } else { reporter.changed() }
            };
            if let Err(Error::Failed(_)) = self.follow_until_reload(reporter, &mut report).await {
                // The run meets the same error and reports it. A later run may get a connection.
                report();
                connected.await;
            }
        }
    }
}
