//! Resources with the same `validate` without `%s` form a set, which changes as a whole.
//!
//! A member only finds out whether it has a change. The resource `validate[COMMAND]` follows all
//! members. It makes their changes, runs the command, and puts the files back after a failure. So
//! no file changes while another member is still blocked.
//!
//! The site's files are one release, and go back together. A collected file belongs to no release,
//! so after a rejection the set finds the collected files that pass without the rest.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use async_trait::async_trait;
use tokio::sync::Mutex;

use super::pending::{self, PutBack};
use super::{ValidateCommand, Validated, complaint, inputs, run_apart, set_of};
use crate::kind::fields::{list, text};
use crate::kind::{Context, Origin, Outcome, Resource, VALIDATE, Vertex, Watch};
use quorate_base::ident::{ResourceId, counted, shown};
use quorate_machine::blocking::blocking;

/// The field of `validate[COMMAND]` that lists the members, in their order.
pub const MEMBERS: &str = "members";

/// How many rejected members an error names.
const NAMED_MAX: usize = 5;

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
    is_collected: bool,
    is_secret: bool,
    /// The result of [`inputs`] after the files were put back.
    rejected_at: Option<u64>,
}

impl Sets {
    /// Returns what runs in the place of a resource, if `validate` concerns it.
    pub fn wrap(
        &mut self,
        Vertex { id, fields, origin, .. }: &Vertex,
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
            is_collected: *origin != Origin::Local,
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
        let Validated { is_collected, is_secret, .. } = *member;
        waiting
            .insert(name, Candidate { resource, cx, is_collected, is_secret, rejected_at: None });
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

/// Why some changes do not stay.
struct Setback {
    why: String,
    /// Whether the command has rejected them. Otherwise, a change itself has failed.
    is_verdict: bool,
    /// Whether the files are back, and the command has not rejected those too.
    is_clean: bool,
}

/// The members that change or go back together.
type Unit = Vec<String>;

impl Judge {
    /// Each collected member, and then the release, which may refer to collected files.
    fn units(&self, waiting: &HashMap<String, Candidate>) -> Vec<Unit> {
        let (mut units, mut release) = (Vec::new(), Unit::new());
        for (name, member) in self.members.iter().filter_map(|it| waiting.get_key_value(it)) {
            if member.is_collected {
                units.push(vec![name.clone()]);
            } else {
                release.push(name.clone());
            }
        }
        if !release.is_empty() {
            units.push(release);
        }
        units
    }

    /// Makes the changes, and returns how many there are.
    async fn change(
        members: &[(&String, &Candidate)],
        validation: &Arc<ValidateCommand>,
    ) -> Result<usize, String> {
        let mut changes = 0;
        for (name, member) in members {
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

    /// Changes the members of these units, and either keeps or takes back all of that. Returns the
    /// number of changes.
    async fn try_together(
        &self,
        units: &[Unit],
        waiting: &HashMap<String, Candidate>,
        cx: &Context,
    ) -> Result<usize, Setback> {
        let chosen = BTreeSet::from_iter(units.iter().flatten());
        let members = self.members.iter().filter(|name| chosen.contains(name));
        let members = Vec::from_iter(members.filter_map(|name| waiting.get_key_value(name)));
        let has_secret = self.set.has_secret.load(Ordering::Relaxed);
        let mut validation =
            ValidateCommand::new(cx.in_graph.id().name(), has_secret, self.is_rollback, cx);
        // Edits share their files, so only a whole file is known to be public.
        if members.iter().all(|(_, member)| !member.is_secret) {
            let files = members.iter().filter(|(_, it)| it.cx.in_graph.id().kind() == "file");
            let paths = files.filter_map(|(_, member)| member.resource.hints().path);
            validation.public_files.extend(paths.map(|path| path.display().to_string()));
        }
        let validation = Arc::new(validation);

        let is_overruled = validation.is_overruled("").await;
        let changes = Judge::change(&members, &validation).await;
        let verdict = match &changes {
            Ok(0) => Ok(0),
            Ok(count) if is_overruled => Ok(*count),
            Ok(count) => validation.run("").await.map(|()| *count),
            Err(why) => Err(why.clone()),
        };
        let mut why = match verdict {
            Ok(count) => {
                let state_dir = cx.state_dir.clone();
                let accepted = blocking(move || pending::accept(&state_dir)).await;
                accepted.map_err(|why| Setback { why, is_verdict: false, is_clean: false })?;
                let callbacks = validation.callbacks.lock();
                callbacks.unwrap_or_else(PoisonError::into_inner).drain(..).for_each(|then| then());
                return Ok(count);
            }
            Err(why) => why,
        };

        let mut is_clean = !cx.cancel.is_cancelled();
        let state_dir = cx.state_dir.clone();
        why += &match blocking(move || pending::put_back(&state_dir)).await {
            Ok(PutBack { files, foreign }) => {
                let recorders = members.iter().filter_map(|(_, it)| it.cx.recorder.as_ref());
                recorders.for_each(|recorder| recorder.remove_new_entries());
                let others =
                    if foreign.is_empty() { "" } else { ", although others had just edited one" };
                foreign
                    .into_iter()
                    .filter(|_| !has_secret)
                    .for_each(|file| cx.outbox.replaced(file));
                format!("; {} put back{others}", counted(files, "file"))
            }
            Err(failure) => {
                is_clean = false;
                format!("; {failure}")
            }
        };
        if changes.is_ok() && !cx.cancel.is_cancelled() && validation.rejects_old("").await {
            // The change is not the cause. For example, `sshd -t` fails while `/run/sshd/` is
            // missing.
            why += "; the old files fail too";
            is_clean = false;
        }
        Err(Setback { why, is_verdict: changes.is_ok(), is_clean })
    }
}

#[async_trait]
impl Resource for Judge {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let mut waiting = self.set.waiting.lock().await;
        // A new change of an unknown member belongs to a newer graph, whose set runs next.
        let members = BTreeSet::from_iter(&self.members);
        waiting.retain(|name, member| members.contains(name) || member.rejected_at.is_none());
        let units = self.units(&waiting);
        if units.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        if !cx.apply {
            let changes = units.iter().flatten().count();
            return Ok(Outcome::WouldChange(format!("{} tried", counted(changes, "change"))));
        }
        let _turn = self.set.turn.lock().await;
        let state_dir = cx.state_dir.clone();
        blocking(move || pending::put_back_untouched(&state_dir)).await?;

        // Halving finds one bad file among many with few runs of the command.
        let mut batches = vec![&units[..]];
        let (mut changes, mut setbacks) = (0, Vec::new());
        while let Some(batch) = batches.pop() {
            match self.try_together(batch, &waiting, cx).await {
                Ok(count) => {
                    changes += count;
                    batch.iter().flatten().for_each(|name| drop(waiting.remove(name)));
                }
                Err(setback) if batch.len() > 1 && setback.is_clean => {
                    let (first, second) = batch.split_at(batch.len() / 2);
                    batches.extend([second, first]);
                }
                Err(setback) => {
                    let is_clean = setback.is_clean;
                    setbacks.push(setback);
                    if !is_clean {
                        break;
                    }
                }
            }
        }

        let mut rejected = Vec::new();
        for name in &self.members {
            if let Some(member) = waiting.get_mut(name) {
                member.rejected_at = Some(inputs(&*member.resource));
                rejected.push(member.cx.in_graph.id().clone());
            }
        }
        let Some(last) = setbacks.last() else {
            complaint::remove(&cx.state_dir, cx.in_graph.id());
            return Ok(match changes {
                0 => Outcome::Unchanged,
                count => Outcome::Changed(format!("{} accepted", counted(count, "change"))),
            });
        };
        if setbacks.iter().all(|setback| setback.is_verdict) {
            cx.in_graph.forbid_retry();
        }
        let mut why = last.why.clone();
        if units.len() > 1 {
            let names = rejected.iter().take(NAMED_MAX).map(|id| shown(&id.to_string()));
            let more = if rejected.len() > NAMED_MAX { ", and more" } else { "" };
            why += &format!("; not applied: {}{more}", Vec::from_iter(names).join(", "));
        }
        if last.is_clean {
            cx.in_graph.note_rejection(rejected.into_iter().collect());
        }
        Err(why)
    }
}
