//! Removes a package that the agent has installed, if nothing else needs it.

use async_trait::async_trait;
use serde_json::json;

use super::database::Database;
use super::goal::{Goal, State};
use super::manager::{self, Manager};
use super::{KIND, Pkg};
use crate::ident::{ResourceId, listed};
use crate::kind::atomic_write::blocking;
use crate::kind::undo::{self, Claim, Effect, Job, PUT_BACK, Part, REMOVE, Undo};
use crate::kind::{Context, Resource};
use crate::spec::{Fields, Value};

/// Without these, the host could not receive a correction.
const VITAL: [&str; 3] = ["quorate", "etcd", "etcd-server"];

pub(in crate::kind) fn object(name: &str) -> String {
    format!("the package {name}")
}

fn is_there(name: &str, database: &Database) -> bool {
    database.present(name).is_some() || database.provider(name, "*").is_some()
}

pub(super) async fn record(name: &str, database: &Database, cx: &Context) -> Result<(), String> {
    undo::record(cx, |part| {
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
        let pins =
            crate::kind::str_field(fields, "state").is_some_and(|it| !it.ends_with("installed"));
        let parts = [Some(Part::Existence), pins.then(|| Part::field("version")), hold];
        Claim::all(&object(id.name()), parts.into_iter().flatten())
    }

    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        // A simulation must not see the removal of another package half done.
        static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _turn = TURN.lock().await;
        let manager = manager::of_host()?;
        let database = blocking(|| manager.look()).await?;
        let id = job.entry.owner.id();
        let name = database.key(id.name());
        let before = &job.entry.before;
        match (&job.entry.claim.aspect, database.present(name)) {
            (Part::Existence, Some(_)) if job.entry.is_creation() => {
                remove(name, manager, &database, job).await
            }
            (Part::Existence, None) => match (job.entry.is_creation(), is_there(name, &database)) {
                (true, true) => Ok(Effect::kept("another package provides it")),
                (false, false) if job.is_rollback() => {
                    job.run_with(&KIND, Vec::new(), PUT_BACK).await
                }
                _ => Ok(Effect::Nothing),
            },
            (part, Some(package)) if *part == Part::field("hold") && *before != package.held => {
                job.run_with(&KIND, vec![("hold".into(), Value::Bool(!package.held))], PUT_BACK)
                    .await
            }
            (_, Some(package)) if before.as_str().is_some_and(|old| old != package.version) => {
                Ok(Effect::kept("version stays"))
            }
            _ => Ok(Effect::Nothing),
        }
    }
}

fn removal(name: &str) -> Goal {
    Goal {
        name: name.to_owned(),
        state: State::Uninstalled,
        hold: None,
        allow_downgrade: false,
        allow_untrusted: false,
    }
}

/// Removes a package. Other packages that need it may go first, if they are leaving too.
async fn remove(
    name: &str,
    manager: &'static dyn Manager,
    database: &Database,
    job: &Job,
) -> Result<Effect, String> {
    let simulate = |name: &str| {
        let goal = removal(name);
        let dry_run = !job.cx.apply;
        blocking(move || manager.simulate(&[&goal], dry_run))
    };
    if VITAL.contains(&name) {
        return Ok(Effect::kept("the agent needs it"));
    }
    let simulation = simulate(name).await?;
    let may_go = |other: &str| {
        other == name
            || (job.leaving.contains(&object(other))
                && !VITAL.contains(&other)
                && !database.is_held(other))
    };
    let users: Vec<_> = simulation.removals.iter().filter(|it| !may_go(database.key(it))).collect();
    if !users.is_empty() {
        return Ok(Effect::Kept(format!("needed by {}", listed(users.iter().take(3)))));
    }
    if !simulation.installs.is_empty() {
        return Ok(Effect::kept("another package would have to replace it"));
    }
    if !job.cx.apply {
        return Ok(Effect::Undone(REMOVE));
    }
    if database.is_held(name) {
        return Ok(Effect::kept("it is on hold"));
    }
    // The fewer packages go with one, the earlier it goes.
    let mut order = Vec::new();
    for other in simulation.removals.iter().filter(|other| database.key(other) != name) {
        let with = simulate(other).await?.removals;
        if with.iter().any(|it| database.key(it) == name) {
            return Ok(Effect::Kept(format!("needed by {other}")));
        }
        order.push((with.len(), other.as_str()));
    }
    order.sort_unstable();
    for name in order.into_iter().map(|(_, name)| name).chain([name]) {
        job.effect(Pkg::new(removal(name)).run(&job.cx).await?, REMOVE)?;
    }
    Ok(Effect::Undone(REMOVE))
}
