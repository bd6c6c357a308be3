//! Removes a package that the agent has installed, if nothing else needs it. A rollback also
//! returns to the earlier version.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use async_trait::async_trait;
use serde_json::json;

use super::database::Database;
use super::goal::{Goal, State};
use super::keys::is_source_list;
use super::local::PackageFile;
use super::manager::Manager;
use super::review::{Rejection, review};
use super::versions::Versions;
use super::{KIND, Pkg, detect, downgrade, parts, sources};
use crate::kind::{
    self, Context, Newcomer, PUT_BACK, Patience, Profile, REMOVE, Resource, Room, Stage, Undo,
    UndoEffect, UndoJob, Verb,
};
use crate::ledger::{Claim, Entry, Part};
use crate::risk::Risk;
use crate::shared::access::lockout::{Loss, SSH_SERVERS, SUDO, is_server};
use quorate_base::ident::{ResourceId, listed};
use quorate_base::spec::{Fields, Value};
use quorate_machine::blocking::blocking;

/// Without these, the host could not receive a correction.
const VITAL: [&str; 3] = ["quorate", "etcd", "etcd-server"];

const VERSION: &str = "version";

/// No package has files below these directories, so the search can be saved.
const WITHOUT_PACKAGES: [&str; 4] = ["/tmp/", "/home/", "/root/", "/run/"];

/// The installed package that owns each of these paths, if there is one. This blocks.
pub(crate) fn owners<'p>(paths: impl Iterator<Item = &'p str>) -> BTreeMap<String, String> {
    // `/lib` is a link to `/usr/lib`, and packages use both spellings.
    fn merged(path: &str) -> &str {
        let is_merged =
            |rest: &&str| ["/bin/", "/sbin/", "/lib"].iter().any(|it| rest.starts_with(it));
        path.strip_prefix("/usr").filter(is_merged).unwrap_or(path)
    }
    let may_be_owned = |path: &&str| {
        path.starts_with('/') && !WITHOUT_PACKAGES.iter().any(|place| path.starts_with(place))
    };
    let paths: HashMap<&str, &str> =
        paths.filter(may_be_owned).map(|it| (merged(it), it)).collect();
    let Some(manager) = detect::host_manager().ok().filter(|_| !paths.is_empty()) else {
        return BTreeMap::new();
    };
    let found = manager.files(&|path| paths.contains_key(merged(path))).into_iter();
    found.map(|(path, package)| (paths[merged(&path)].to_owned(), package)).collect()
}

pub(crate) fn object(name: &str) -> String {
    format!("the package {name}")
}

/// Whether the undo of an entry may only work together with that of other sources or versions.
pub fn depends_on_other_undos(entry: &Entry) -> bool {
    match &entry.claim.aspect {
        Part::Field(name) => name == VERSION,
        Part::Existence => entry.is_creation() && entry.claim.path().is_some_and(is_source_list),
        part => !part.is_attribute() && entry.claim.path().is_some_and(is_source_list),
    }
}

fn is_there(name: &str, database: &Database) -> bool {
    database.present(name).is_some() || database.provider(name, "*").is_some()
}

pub(super) async fn record(name: &str, database: &Database, cx: &Context) -> Result<(), String> {
    kind::record(cx, |part| {
        Some(match part {
            Part::Existence => json!(is_there(name, database)),
            _ if *part == Part::field("hold") => json!(database.is_held(name)),
            _ => json!(database.present(name).map(|package| &package.version)),
        })
    })
    .await
}

#[derive(Debug)]
pub(super) struct Packages;

#[async_trait]
impl Undo for Packages {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let hold = fields.get("hold").map(|_| Part::field("hold"));
        let version = self.pins_version(fields).then(|| Part::field(VERSION));
        let parts = [Some(Part::Existence), version, hold];
        Claim::all(&object(id.name()), parts.into_iter().flatten())
    }

    fn fields(&self) -> &'static [&'static str] {
        &[downgrade::FIELD]
    }

    fn pins_version(&self, fields: &Fields) -> bool {
        fields.contains_key("source")
            || crate::kind::str_field(fields, "state").is_some_and(|it| !it.ends_with("installed"))
    }

    fn dead_ends(
        &self,
        pinned: &[(ResourceId, Fields)],
        state_dir: &Path,
    ) -> Vec<(ResourceId, String)> {
        let mut goals = Vec::new();
        for (id, fields) in pinned {
            let Some(mut goal) = goal_with_version(id, fields) else { continue };
            goal.upgrades = parts::upgrades(&goal.name, state_dir);
            let declared = downgrade::declared(fields);
            goal.allow_downgrade =
                downgrade::is_allowed_in_rollback(&goal.name, declared, state_dir);
            goals.push(goal);
        }
        let rejected = rejections(&goals, true).unwrap_or_default().into_iter();
        rejected.map(|(name, why)| (ResourceId::new(KIND.name, name.as_str()), why)).collect()
    }

    fn one_way(&self, id: &ResourceId, old: Option<&Fields>, new: &Fields) -> Option<String> {
        // The earlier deploy has its own package file.
        if old.is_some_and(|old| old.contains_key("source")) {
            return None;
        }
        let manager = detect::host_manager().ok()?;
        parts::one_way(manager, &goal_with_version(id, new)?, &*manager.look().ok()?)
    }

    fn returning(&self, entry: &Entry, _: Verb) -> Option<String> {
        let what = if entry.before == true { "it is held again" } else { "it is no longer held" };
        (entry.claim.aspect == Part::field("hold")).then(|| what.to_owned())
    }

    /// The version stays when its resource leaves.
    fn outlasts_resource(&self, entry: &Entry) -> bool {
        entry.claim.aspect == Part::field(VERSION) && entry.before.is_string()
    }

    fn profile(&self, entry: &Entry) -> Profile {
        if !entry.is_creation() {
            return Profile::default();
        }
        let occupies = vec![Room::Packages];
        Profile { stage: Stage::Remove, occupies, ..Profile::waiting_for(Patience::Site) }
    }

    fn wants(&self, _: &ResourceId, fields: &Fields) -> Vec<Room> {
        if kind::removes(fields) { Vec::new() } else { vec![Room::Packages, Room::PortsUnasked] }
    }

    fn redo(&self, entry: &Entry) -> Option<Vec<(String, Value)>> {
        entry.is_creation().then(Vec::new)
    }

    async fn is_in_the_way(&self, job: &UndoJob, new: &Newcomer, has_failed: bool) -> bool {
        let (job, new) = (job.clone(), new.clone());
        blocking(move || is_in_the_way(&job, &new, has_failed)).await.unwrap_or(false)
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        // A simulation must not see the removal of another package half done.
        static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _turn = TURN.lock().await;
        let manager = detect::host_manager()?;
        let database = blocking(|| manager.look()).await?;
        let id = job.entry.owner.id();
        let name = database.key(id.name());
        let before = &job.entry.before;
        match (&job.entry.claim.aspect, database.present(name)) {
            (Part::Existence, Some(_)) if job.entry.is_creation() => {
                remove(name, manager, &database, job).await
            }
            (Part::Existence, None) => match (job.entry.is_creation(), is_there(name, &database)) {
                (true, true) => Ok(UndoEffect::kept("another package provides it")),
                (false, false) if job.is_rollback() => {
                    job.run_with(&KIND, Vec::new(), PUT_BACK).await
                }
                _ => Ok(UndoEffect::Nothing),
            },
            (part, Some(package)) if *part == Part::field("hold") && *before != package.held => {
                job.run_with(&KIND, vec![("hold".into(), Value::Bool(!package.held))], PUT_BACK)
                    .await
            }
            (_, Some(package)) if before.as_str().is_some_and(|old| old != package.version) => {
                if job.is_rollback() {
                    return return_to_version(&database, job).await;
                }
                Ok(UndoEffect::kept("version stays"))
            }
            _ => Ok(UndoEffect::Nothing),
        }
    }
}

/// The goal of these fields, with the version of its package file if it has one. This blocks.
fn goal_with_version(id: &ResourceId, fields: &Fields) -> Option<Goal> {
    let goal = super::read(id, fields).ok()?;
    let Some(path) = &goal.file else { return Some(goal) };
    Some(PackageFile::read(&goal.name, path).ok()?.with_version(goal))
}

/// The packages that cannot reach their goals in one transaction, each with the reason. This
/// blocks.
fn rejections(goals: &[Goal], dry_run: bool) -> Result<BTreeMap<String, String>, String> {
    let manager = detect::host_manager()?;
    let database = manager.look()?;
    let open = Vec::from_iter(goals.iter().filter(|goal| !goal.is_met(&database)));
    let open = parts::complete(manager, &open, &database, dry_run);
    let rejected =
        review(manager, &Vec::from_iter(&open), &database, dry_run)?.rejected.into_iter();
    let text = |(Rejection::Unknown(why) | Rejection::Refused(why))| why;
    Ok(rejected
        .map(|(name, rejection)| (name.to_owned(), text(rejection)))
        .collect::<BTreeMap<_, _>>())
}

/// The goal that gives an installed package the version of its entry.
fn earlier_version(entry: &Entry, database: &Database, cx: &Context) -> Option<Goal> {
    let id = entry.owner.id();
    let version = entry.before.as_str().filter(|_| entry.claim.aspect == Part::field(VERSION))?;
    let package = database.present(id.name())?;
    let earlier = cx.in_graph.graph.fields_of(&id).and_then(downgrade::declared);
    Some(Goal {
        state: State::Version(version.to_owned()),
        hold: package.held.then_some(true),
        allow_downgrade: earlier.or(downgrade::declared(&entry.owner.fields())).unwrap_or(true),
        upgrades: parts::upgrades(id.name(), &cx.state_dir),
        ..removal(id.name())
    })
}

/// Installs the version from before the rolled-back deploy. The other packages of that deploy go
/// back in the same transaction, because they may need each other's exact version.
async fn return_to_version(database: &Database, job: &UndoJob) -> Result<UndoEffect, String> {
    let Some(goal) = earlier_version(&job.entry, database, &job.cx) else {
        return Ok(UndoEffect::Nothing);
    };
    let others =
        job.needs.of_packaging.iter().filter(|other| other.n != job.entry.n && other.is_rollback());
    let mut goals = vec![goal.clone()];
    goals.extend(others.filter_map(|other| earlier_version(other, database, &job.cx)));

    let asked = goals.clone();
    let dry_run = !job.cx.apply;
    let rejected = blocking(move || rejections(&asked, dry_run)).await?;
    if let Some(why) = rejected.get(&goal.name) {
        return Ok(job.cannot_return(why));
    }
    if job.cx.apply {
        goals.retain(|other| other.name != goal.name && !rejected.contains_key(&other.name));
        let declared_downgrade = Some(true);
        let pkg = Pkg { declared_downgrade, ..Pkg::new(Goal { companions: goals, ..goal }) };
        job.effect(pkg.run(&job.cx).await?, PUT_BACK)?;
    }
    Ok(UndoEffect::Undone(["install the earlier version", "earlier version installed"]))
}

/// An old package is in the way if it conflicts with the new one, or if both may start a service.
/// It goes only once the new one is downloaded.
fn is_in_the_way(job: &UndoJob, new: &Newcomer, has_failed: bool) -> Result<bool, String> {
    let manager = detect::host_manager()?;
    let database = manager.look()?;
    let id = job.entry.owner.id();
    let old = database.key(id.name());
    let Ok(goal) = super::read(&new.id, &new.fields) else { return Ok(false) };
    if !job.entry.is_creation()
        || goal.is_met(&database)
        || sources::awaited_by(&goal, &database, &job.cx).is_some()
    {
        return Ok(false);
    }

    let hinders = if has_failed {
        let removals = manager.simulate(&[&goal], false)?.removals;
        removals.iter().any(|name| database.key(name) == old)
    } else {
        let is_unit = |path: &str| path.ends_with(".service") || path.starts_with("/etc/init.d/");
        // A package such as nginx has its unit in a package that is named after it.
        let is_own = |name: &str| {
            name == old || name.strip_prefix(old).is_some_and(|it| it.starts_with('-'))
        };
        new.wants_ports
            && manager.files(&is_unit).iter().any(|(_, package)| is_own(package))
            && job.needs.user_of_packages(&[old]).is_none()
    };
    Ok(hinders && manager.fetch(&goal))
}

fn removal(name: &str) -> Goal {
    Goal {
        name: name.to_owned(),
        state: State::Uninstalled,
        file: None,
        hold: None,
        allow_downgrade: false,
        allow_untrusted: false,
        companions: Vec::new(),
        parts: Versions::new(),
        upgrades: Vec::new(),
    }
}

/// Why these packages stay: a declared service needs one, or the administrators do.
fn objection(going: &[String], job: &UndoJob) -> Result<Option<UndoEffect>, String> {
    let going: Vec<&str> = going.iter().map(String::as_str).collect();
    if let Some(service) = job.needs.user_of_packages(&going) {
        return Ok(Some(UndoEffect::Needed(service.to_string())));
    }
    let has = |names: [&str; 3]| names.iter().any(|name| going.contains(name));
    let is_last_server = has(SSH_SERVERS) && !job.needs.units().any(is_server);
    let locks_out = (is_last_server && job.locks_out(Loss::Server)?)
        || (has(SUDO) && job.locks_out(Loss::Sudo)?);
    Ok(locks_out.then_some(UndoEffect::Held))
}

/// Removes a package. Other packages that need it go with it, if they are leaving too.
async fn remove(
    name: &str,
    manager: &'static dyn Manager,
    database: &Database,
    job: &UndoJob,
) -> Result<UndoEffect, String> {
    if VITAL.contains(&name) {
        return Ok(UndoEffect::kept("the agent needs it"));
    }
    let alone = removal(name);
    let dry_run = !job.cx.apply;
    let simulation = blocking(move || manager.simulate(&[&alone], dry_run)).await?;
    let may_go = |other: &str| {
        other == name
            || (job.needs.is_leaving(&object(other))
                && !VITAL.contains(&other)
                && !database.is_held(other))
    };
    let users: Vec<_> = simulation.removals.iter().filter(|it| !may_go(database.key(it))).collect();
    if !users.is_empty() {
        return Ok(UndoEffect::Needed(listed(users.iter().take(3))));
    }
    if !simulation.installs.is_empty() {
        return Ok(UndoEffect::kept("another package would have to replace it"));
    }
    let going: Vec<String> = simulation.removals.iter().map(|it| database.key(it).into()).collect();
    let asker = job.clone();
    if let Some(effect) = blocking(move || objection(&going, &asker)).await? {
        return Ok(effect);
    }
    if !job.cx.apply {
        return Ok(UndoEffect::Harmful(REMOVE, Risk::RemovesPackage));
    }
    if database.is_held(name) {
        return Ok(UndoEffect::kept("it is on hold"));
    }

    let others = simulation.removals.iter().filter(|other| database.key(other) != name);
    let goal = Goal { companions: others.map(|other| removal(other)).collect(), ..removal(name) };
    job.effect(Pkg::new(goal).run(&job.cx).await?, REMOVE)?;
    Ok(UndoEffect::Undone(REMOVE))
}
