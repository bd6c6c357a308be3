//! Reads and changes one unit over one connection.

use std::sync::Arc;
use std::time::SystemTime;

use tokio::sync::watch;
use zbus::{OwnedObjectPath, Variant};

use super::manager::{INTERFACE, Manager, PATH};
use super::signals::Activity;
use super::status::{Properties, time};
use super::{Error, Exit, FileState, Service, Status, UnitInputs, UnitName, install, journal};

const UNIT: &str = "org.freedesktop.systemd1.Unit";
const PROPERTIES: &str = "org.freedesktop.DBus.Properties";

/// A request that systemd queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    Start,
    Stop,
    Reload,
    Restart,
}

/// How a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobResult {
    Done,
    /// Another job has replaced it.
    Cancelled,
    /// A unit that this one requires has failed.
    Dependency,
    /// An `Assert…=` of the unit is false.
    Assertion,
    Failed,
}

/// The links that a call has created or removed: the action, the link and its target.
type Links = Vec<(String, String, String)>;

/// A unit, which need not exist.
#[derive(Clone, Debug)]
pub struct Unit {
    pub name: UnitName,
    pub manager: Arc<Manager>,
    /// The object path. For an alias, this is the path of the real unit.
    path: OwnedObjectPath,
    pub activity: Arc<watch::Sender<Activity>>,
}

impl Unit {
    /// Finds the unit, and connects to systemd if necessary.
    pub async fn load(name: &UnitName) -> Result<Self, Error> {
        let manager = Manager::get(name.scope()).await?;
        let answer = manager.call("LoadUnit", &name.to_string()).await?;
        let path: OwnedObjectPath = answer.body().deserialize()?;
        let activity = manager.signals.unit(path.as_str());
        Ok(Unit { name: name.clone(), manager, path, activity })
    }

    pub async fn status(&self) -> Result<Status, Error> {
        self.read(UNIT, Status::of).await
    }

    pub async fn service(&self) -> Result<Service, Error> {
        if self.name.suffix() != "service" {
            return Ok(Service::default());
        }
        self.read("org.freedesktop.systemd1.Service", Service::of).await
    }

    pub async fn inputs(&self) -> Result<UnitInputs, Error> {
        if self.name.suffix() != "service" {
            return Ok(UnitInputs::default());
        }
        self.read("org.freedesktop.systemd1.Service", UnitInputs::of).await
    }

    /// The end of an error about the last start: systemd's reasons, and the unit's last words.
    pub async fn explain_start(&self, exit: Exit) -> String {
        let invocation = self.activity.borrow().vitals.invocation;
        journal::explain_start(&self.name, invocation, exit).await
    }

    /// The end of an error about a unit that systemd has refused to load or to start.
    pub async fn explain_refusal(&self) -> String {
        journal::explain_refusal(&self.name).await
    }

    async fn read<T>(&self, interface: &str, parse: fn(&Properties<'_>) -> T) -> Result<T, Error> {
        let path = self.path.as_str();
        let answer = self.manager.call_at(path, PROPERTIES, "GetAll", &interface).await?;
        let body = answer.body();
        let properties = Properties(body.deserialize()?);
        self.activity.send_if_modified(|activity| {
            let before = *activity;
            activity.update(answer.recv_position(), &properties);
            activity.changes != before.changes || activity.vitals != before.vitals
        });
        Ok(parse(&properties))
    }

    /// Returns a future that ends at the first signal about the unit after this call.
    pub fn next_signal(&self) -> impl Future<Output = Result<(), Error>> {
        let mut activity = self.activity.subscribe();
        async move { self.manager.while_open(activity.changed()).await.map(drop) }
    }

    /// Whether a false condition has prevented the last start.
    pub fn was_skipped(&self) -> bool {
        self.activity.borrow().was_skipped
    }

    /// Notes that the service has run long enough to be out of a crash loop.
    pub fn end_probation(&self) {
        self.activity.send_modify(Activity::end_probation);
    }

    /// Queues a job, and returns its path.
    pub async fn queue(&self, job: Job) -> Result<OwnedObjectPath, Error> {
        let method = match job {
            Job::Start => "Start",
            Job::Stop => "Stop",
            Job::Reload => "Reload",
            Job::Restart => "Restart",
        };
        // The name may be an alias, which ends when its unit is disabled.
        let answer = self.manager.call_at(self.path.as_str(), UNIT, method, &"replace").await?;
        Ok(answer.body().deserialize()?)
    }

    /// Queues a job, and waits for its end.
    pub async fn run(&self, job: Job) -> Result<JobResult, Error> {
        let mut ends = self.manager.signals.jobs.subscribe();
        let path = self.queue(job).await?;
        loop {
            // A run that has missed signals starts over, as after a lost connection.
            let end = self.manager.while_open(ends.recv()).await?.or(Err(Error::Disconnected))?;
            if end.path == path.as_str() {
                return Ok(match end.result.as_str() {
                    "done" | "skipped" => JobResult::Done,
                    "canceled" => JobResult::Cancelled,
                    "dependency" => JobResult::Dependency,
                    "assert" => JobResult::Assertion,
                    _ => JobResult::Failed,
                });
            }
        }
    }

    /// Makes systemd forget the unit's earlier starts, which count against its limit.
    pub async fn reset_failed(&self) -> Result<(), Error> {
        self.manager.call_at(self.path.as_str(), UNIT, "ResetFailed", &()).await.map(drop)
    }

    /// Reads the links on the disk. The unit's property `UnitFileState` can be stale.
    pub async fn file_state(&self, status: &Status) -> Result<FileState, Error> {
        if let Some(script) = &status.init_script {
            let is_enabled = install::starts_at_boot(script);
            return Ok(if is_enabled { FileState::Enabled } else { FileState::Disabled });
        }
        if status.file.is_empty() {
            return Ok(FileState::Generated);
        }
        let own = self.file_state_of(&status.id).await?;
        if own != "indirect" {
            return Ok(FileState::of(&own));
        }
        let mut others = Vec::new();
        for other in install::listed(status.file.as_ref(), "Also") {
            others.extend(self.file_state_of(&other).await.ok());
        }
        let any = |word| others.iter().any(|state| state == word);
        Ok(match (any("enabled"), any("disabled")) {
            (true, false) => FileState::Enabled,
            (true, true) => FileState::PartlyEnabled,
            (false, _) => FileState::Disabled,
        })
    }

    async fn file_state_of(&self, id: &str) -> Result<String, Error> {
        Ok(self.manager.call("GetUnitFileState", &id).await?.body().deserialize()?)
    }

    /// Creates the links that start the unit at boot.
    pub async fn enable(&self, status: &Status) -> Result<(), Error> {
        let mut last_reload = self.manager.last_reload.lock().await;
        let arguments = (vec![&status.id], false, false);
        let answer = self.manager.call("EnableUnitFiles", &arguments).await?;
        let (_, links): (bool, Links) = answer.body().deserialize()?;
        if links.is_empty() { Ok(()) } else { self.reload_daemon(&mut last_reload).await }
    }

    /// Removes the links that start the unit at boot, from `/run` if `for_now` is set.
    pub async fn disable(&self, status: &Status, for_now: bool) -> Result<(), Error> {
        let mut last_reload = self.manager.last_reload.lock().await;
        let answer = self.manager.call("DisableUnitFiles", &(vec![&status.id], for_now)).await?;
        let links: Links = answer.body().deserialize()?;
        if links.is_empty() { Ok(()) } else { self.reload_daemon(&mut last_reload).await }
    }

    /// Returns the status, and whether systemd has to read its files again. `changed` is the last
    /// change of the unit's files. systemd's own test overlooks new units and some new drop-ins.
    pub async fn status_and_staleness(
        &self,
        changed: Option<SystemTime>,
    ) -> Result<(Status, bool), Error> {
        // While another resource enables its unit, systemd calls all units stale.
        let last_reload = self.manager.last_reload.lock().await;
        let status = self.status().await?;
        let is_stale =
            status.needs_daemon_reload || self.was_loaded_before(changed, *last_reload).await?;
        Ok((status, is_stale))
    }

    async fn was_loaded_before(
        &self,
        changed: Option<SystemTime>,
        last_reload: Option<SystemTime>,
    ) -> Result<bool, Error> {
        if changed <= last_reload {
            return Ok(false);
        }
        let mut loaded = last_reload;
        for name in ["UnitsLoadTimestamp", "UnitsLoadStartTimestamp"] {
            let answer =
                match self.manager.call_at(PATH, PROPERTIES, "Get", &(INTERFACE, name)).await {
                    Ok(answer) => answer,
                    // An old systemd does not tell the time of its last reload.
                    Err(Error::Failed(_)) => return Ok(false),
                    Err(error) => return Err(error),
                };
            if let Variant::U64(microseconds) = answer.body().deserialize()? {
                loaded = loaded.max(time(microseconds));
            }
        }
        Ok(loaded < changed)
    }

    /// Makes systemd read its files again, unless another resource has done that in the meantime.
    pub async fn reload_daemon_if_stale(&self, changed: Option<SystemTime>) -> Result<(), Error> {
        let mut last_reload = self.manager.last_reload.lock().await;
        if let Some(changed) = changed {
            // The time is rounded up. A reload before it would have to be repeated.
            tokio::time::sleep(changed.duration_since(SystemTime::now()).unwrap_or_default()).await;
        }
        let is_stale = self.status().await?.needs_daemon_reload
            || self.was_loaded_before(changed, *last_reload).await?;
        if is_stale { self.reload_daemon(&mut last_reload).await } else { Ok(()) }
    }

    async fn reload_daemon(&self, last_reload: &mut Option<SystemTime>) -> Result<(), Error> {
        let start = SystemTime::now();
        self.manager.call("Reload", &()).await?;
        *last_reload = Some(start);
        Ok(())
    }
}
