//! Resources with the same `validate` without `%s` form a set, which changes as a whole.
//!
//! A member only finds out whether it has a change. The resource `validate[COMMAND]` follows all
//! members. It makes their changes, runs the command, and puts the files back after a failure. So
//! no file changes while another member is still blocked.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use async_trait::async_trait;
use tokio::sync::Mutex;

use super::pending::{self, PutBack};
use super::{Validated, Validation, inputs, run_apart, set_of};
use crate::kind::fields::{list, text};
use crate::kind::{Context, Outcome, Resource, VALIDATE, Watch};
use crate::machine::atomic_write::blocking;
use quorate_base::ident::{ResourceId, counted};
use quorate_base::spec::Fields;

/// The field of `validate[COMMAND]` that lists the members, in their order.
pub(crate) const MEMBERS: &str = "members";

/// The sets of an agent, by their commands.
#[derive(Default)]
pub struct Sets {
    /// Whether the host runs its deploy because a later one was rolled back.
    pub is_rollback: bool,
    all: HashMap<String, Arc<Set>>,
    /// One set changes at a time, because a command may also read the files of another set.
    turn: Arc<Mutex<()>>,
}

#[derive(Default)]
pub(super) struct Set {
    /// The members that have a change. They stay here after a rejection.
    waiting: Mutex<HashMap<String, Candidate>>,
    has_secret: AtomicBool,
    /// See [`Sets::turn`].
    turn: Arc<Mutex<()>>,
}

impl std::fmt::Debug for Set {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Set")
    }
}

struct Candidate {
    resource: Arc<dyn Resource>,
    cx: Context,
    /// The result of [`inputs`] after the files were put back.
    rejected_at: Option<u64>,
}

impl Sets {
    /// Returns what runs in the place of a resource, if `validate` concerns it.
    pub fn wrap(
        &mut self,
        (id, fields): (&ResourceId, &Fields),
        resource: &Arc<dyn Resource>,
        is_secret: bool,
    ) -> Option<Arc<dyn Resource>> {
        let new = || Arc::new(Set { turn: self.turn.clone(), ..Set::default() });
        let mut set =
            |command: &str| self.all.entry(command.to_owned()).or_insert_with(new).clone();
        if id.kind() == VALIDATE {
            let members = list(fields, MEMBERS)?;
            return Some(Arc::new(Judge {
                set: set(id.name()),
                members,
                is_rollback: self.is_rollback,
            }));
        }
        let command =
            text(fields, VALIDATE).filter(|_| !fields.contains_key(crate::kind::WAITS))?;
        Some(Arc::new(Validated {
            resource: resource.clone(),
            command: command.trim().to_owned(),
            is_secret,
            is_rollback: self.is_rollback,
            set: set_of(fields).map(set),
        }))
    }

    /// Forgets the sets that a new graph lacks.
    pub fn retain(&mut self, has: impl Fn(&ResourceId) -> bool) {
        self.all.retain(|command, _| has(&ResourceId::new(VALIDATE, command.as_str())));
    }
}

impl Set {
    /// The run of a member.
    pub(super) async fn offer(&self, member: &Validated, cx: Context) -> Result<Outcome, String> {
        let resource = member.resource.clone();
        let name = cx.in_graph.id().to_string();
        self.has_secret.fetch_or(member.is_secret, Ordering::Relaxed);
        let mut waiting = self.waiting.lock().await;
        let _turn = self.turn.lock().await;
        let is_rejected = waiting.get(&name).is_some_and(|old| {
            Arc::ptr_eq(&old.resource, &resource)
                && old.cx.labels == cx.labels
                && old.rejected_at == Some(inputs(&*resource))
        });
        // Putting the file back has caused this run. The set has the error.
        if is_rejected && cx.apply {
            return Ok(Outcome::Unchanged);
        }
        let old = waiting.remove(&name);
        let what = match run_apart(resource.clone(), Context { apply: false, ..cx.clone() }).await?
        {
            outcome if !cx.apply => return Ok(outcome),
            // Only a change makes the failed set run again.
            Outcome::Unchanged if old.is_some_and(|old| Arc::ptr_eq(&old.resource, &resource)) => {
                return Ok(Outcome::Changed("rejected change dropped".to_owned()));
            }
            Outcome::Unchanged => return Ok(Outcome::Unchanged),
            Outcome::NotYet(_) => "changed".to_owned(),
            Outcome::Changed(what) | Outcome::WouldChange(what) => what,
        };
        waiting.insert(name, Candidate { resource, cx, rejected_at: None });
        Ok(Outcome::Changed(format!("{what}, if {VALIDATE}[{}] accepts it", member.command)))
    }
}

/// The resource `validate[COMMAND]`.
#[derive(Debug)]
struct Judge {
    set: Arc<Set>,
    members: Vec<String>,
    is_rollback: bool,
}

impl Judge {
    /// Makes the changes, and returns how many there are.
    async fn change(
        &self,
        waiting: &HashMap<String, Candidate>,
        validation: &Arc<Validation>,
    ) -> Result<usize, String> {
        let mut changes = 0;
        for (name, member) in self.members.iter().filter_map(|it| waiting.get_key_value(it)) {
            let cx = Context {
                validation: Some(validation.clone()),
                cancel: validation.cancel.clone(),
                mover: Default::default(),
                outbox: Default::default(),
                ..member.cx.clone()
            };
            let outcome = run_apart(member.resource.clone(), cx).await;
            let outcome = outcome.map_err(|why| format!("{name}: {why}"))?;
            changes += usize::from(outcome != Outcome::Unchanged);
        }
        Ok(changes)
    }
}

#[async_trait]
impl Resource for Judge {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let mut waiting = self.set.waiting.lock().await;
        *waiting = self.members.iter().filter_map(|name| waiting.remove_entry(name)).collect();
        if waiting.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        if !cx.apply {
            return Ok(Outcome::WouldChange(format!("{} tried", counted(waiting.len(), "change"))));
        }
        let _turn = self.set.turn.lock().await;
        let on_disk = |work: fn(&std::path::Path) -> Result<PutBack, String>| {
            let state_dir = cx.state_dir.clone();
            blocking(move || work(&state_dir))
        };
        on_disk(pending::put_back_untouched).await?;
        let has_secret = self.set.has_secret.load(Ordering::Relaxed);
        let validation = Validation::new(cx.in_graph.id().name(), has_secret, self.is_rollback, cx);
        let is_overruled = validation.is_overruled("").await;
        let changes = self.change(&waiting, &validation).await;
        let verdict = match &changes {
            Ok(0) => Ok(()),
            Ok(_) if is_overruled => Ok(()),
            Ok(_) => validation.run("").await,
            Err(why) => Err(why.clone()),
        };
        let Err(mut why) = verdict else {
            let state_dir = cx.state_dir.clone();
            blocking(move || pending::accept(&state_dir)).await?;
            waiting.clear();
            let callbacks = validation.callbacks.lock();
            callbacks.unwrap_or_else(PoisonError::into_inner).drain(..).for_each(|then| then());
            return Ok(match changes? {
                0 => Outcome::Unchanged,
                count => Outcome::Changed(format!("{} accepted", counted(count, "change"))),
            });
        };
        if changes.is_ok() {
            cx.in_graph.forbid_retry();
        }
        why += &match on_disk(pending::put_back).await {
            Ok(PutBack { files, foreign }) => {
                waiting
                    .values()
                    .filter_map(|it| it.cx.recorder.as_ref())
                    .for_each(|it| it.retract());
                let others =
                    if foreign.is_empty() { "" } else { ", although others had just edited one" };
                foreign
                    .into_iter()
                    .filter(|_| !has_secret)
                    .for_each(|file| cx.outbox.replaced(file));
                format!("; {} put back{others}", counted(files, "file"))
            }
            Err(failure) => format!("; {failure}"),
        };
        waiting.values_mut().for_each(|it| it.rejected_at = Some(inputs(&*it.resource)));
        if changes.is_ok() && !cx.cancel.is_cancelled() && validation.run("").await.is_err() {
            // The change is not the cause. For example, `sshd -t` fails while `/run/sshd/` is
            // missing.
            why += "; the old files fail too";
        }
        Err(why)
    }
}
