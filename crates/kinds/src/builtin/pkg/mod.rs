//! The kind `pkg`: installs, upgrades and removes a package with the host's package manager.
//!
//! A run first reads the cached database of installed packages. If the package is as declared, the
//! run ends there. Otherwise it joins the `queue`, where one `transaction` serves many resources.

use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use async_trait::async_trait;

use self::goal::{Goal, State};
use self::local::{PackageFile, PackageFileError};
use crate::kind::fields::{Reader, flag, mistake};
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Name, Notation, Outcome, Pace, Power,
    REPEAT, Relations, Resource, Stake, Vertex, Watch, configuration_of, needs_root,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::blocking::blocking;
use quorate_machine::source::Source;
use quorate_machine::systemd;

pub(super) mod apt;
mod command;
mod companions;
mod database;
mod detect;
pub(super) mod dnf;
mod downgrade;
mod goal;
pub(super) mod keys;
pub(super) mod lists;
mod local;
mod locks;
mod manager;
mod needed;
mod parts;
mod queue;
mod review;
pub(super) mod sources;
#[cfg(test)]
mod tests;
mod transaction;
pub(crate) mod undo;
mod versions;

pub use self::undo::depends_on_other_undos;
pub(crate) use self::undo::{object, owners};
use self::versions::Versions;

/// Where package managers have their settings, sources and keys.
const SOURCE_DIRECTORIES: [&str; 5] =
    ["/etc/apt", "/usr/share/keyrings", "/etc/yum.repos.d", "/etc/dnf", "/etc/pki/rpm-gpg"];

const FIELDS: &[FieldDef] = &[
    FieldDef::text(
        "state",
        "`installed` (the default), `newest`, a version with its epoch and revision such as \
         `1:9.2p1-2`, the start of one such as `1:9.2*`, or `uninstalled`, which keeps \
         configuration files and dependencies",
    )
    .written_as(Notation::ChoiceOrVersion(&["installed", "uninstalled", "newest"]))
    .also_called("ensure status action")
    .in_ansible(&[("present", "installed"), ("absent", "uninstalled"), ("latest", "newest")]),
    FieldDef::flag(
        "hold",
        "`true` keeps other programs from upgrading the package, and `false` removes a hold; \
         apt only",
    ),
    FieldDef::text("source", "a local `.deb` or `.rpm` file with this package")
        .also_called("src from deb"),
    FieldDef::flag(
        "allowdowngrade",
        "allow an older version to replace the installed one; default: true only with `source`, \
         and in a rollback",
    ),
    FieldDef::flag("allowuntrusted", "allow packages without a valid signature"),
    FieldDef::flag("allownonfree", "ignored; exists for compatibility with mgmt"),
    FieldDef::flag("allowunsupported", "ignored; exists for compatibility with mgmt"),
];

const FOREIGN_FIELDS: &[(&str, &str)] = &[
    ("version", "put the version in `state`, as in `state: \"1.24.*\"`"),
    ("update_cache cache_valid_time refresh", "remove it; the agent updates its lists"),
    ("names pkgs packages", REPEAT),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Slow),
    damage: Damage {
        stake: Some(Stake::Package),
        removing_states: &["absent", "uninstalled"],
        needs_state: false,
        removal: Some("uninstalls {name}"),
        undo: Some("uninstalls {name}, unless it was there before"),
    },
    runs_in_container: true,
};

/// The kind `pkg`.
pub static KIND: Kind = Kind {
    unblocks: true,
    inputs: |_| &["source"],
    inverse: |_| {
        Some(Fields::from_iter([("state".to_owned(), Value::Str("uninstalled".to_owned()))]))
    },
    subject: |id, _| Some(id.name().to_owned()),
    flapping_cause: |_| Some("another program may be changing this package"),
    warnings,
    undo: Some(&undo::Packages),
    other_names: "package apt yum dnf apk zypper",
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new("pkg", CONDUCT, FIELDS, build)
};

fn warnings(_: &ResourceId, fields: &Fields) -> Vec<FieldError> {
    let help = "remove it; the package sources of the host decide which packages are available";
    let ignored = ["allownonfree", "allowunsupported"].into_iter();
    ignored
        .filter(|field| flag(fields, field))
        .map(|field| mistake(field, format!("`{field}` has no effect"), help))
        .collect()
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    Ok(Arc::new(Pkg {
        declared_downgrade: downgrade::declared(fields),
        ..Pkg::new(read(id, fields)?)
    }))
}

fn read(id: &ResourceId, fields: &Fields) -> Result<Goal, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let text = reader.text("state").unwrap_or("installed");
    let state = State::parse(text).unwrap_or_else(|| {
        reader.refuse(
            "state",
            format!("`state` has the unknown value `{}`", text.escape_debug()),
            "write `installed`, `uninstalled`, `newest`, a version, or the start of a version \
             such as `1.24.*`",
        );
        State::Installed
    });
    let hold = reader.has("hold").then(|| reader.flag("hold"));
    if hold == Some(true) && state == State::Uninstalled {
        let message = "an uninstalled package cannot have `hold: true`".to_owned();
        reader.refuse("hold", message, "remove `hold`");
    }
    let goal = Goal {
        name: id.name().to_owned(),
        file: local::read_source(&mut reader, &state),
        state,
        hold,
        allow_downgrade: reader.flag_or("allowdowngrade", reader.text("source").is_some()),
        allow_untrusted: reader.flag("allowuntrusted"),
        companions: Vec::new(),
        parts: Versions::new(),
        upgrades: Vec::new(),
    };
    let mut errors = reader.done(()).err().unwrap_or_default();
    if !goal::is_package_name(id.name()) {
        errors.push(FieldError {
            field: None,
            message: format!("`{}` is not the name of a package", id.name().escape_debug()),
            help: Some(
                "name one package from the host's package sources, and put its version in `state`"
                    .to_owned(),
            ),
        });
    }
    if errors.is_empty() { Ok(goal) } else { Err(errors) }
}

/// Waits while a package manager works on a service. Returns whether it has waited. See
/// [`manager::Manager::works_on`] for the parameters.
pub(super) async fn await_work_on(
    program: &str,
    unit_file: &str,
    was_stopped: bool,
    cx: &Context,
) -> bool {
    // The script of a package may have started this agent.
    let is_inside = std::env::var_os("DPKG_MAINTSCRIPT_PACKAGE").is_some();
    let Some(manager) = detect::host_manager().ok().filter(|_| !is_inside) else { return false };
    let files = manager.lock_files();
    let goes_on = || manager.works_on(program, unit_file, was_stopped);
    let waits = locks::holder(&files).is_some() && goes_on();
    if waits {
        locks::until_free(&files, goes_on, |note| cx.in_graph.note(&note)).await;
        cx.in_graph.clear_note();
    }
    waits
}

/// Waits until no program holds the lock of the package manager.
pub(super) async fn until_unlocked(cx: &Context) -> Result<(), String> {
    let files = detect::host_manager().map(|manager| manager.lock_files()).unwrap_or_default();
    let is_inside = std::env::var_os("DPKG_MAINTSCRIPT_PACKAGE").is_some();
    let goes_on = || !is_inside && locks::holder(&files).is_some();
    tokio::select! {
        biased;
        () = locks::until_free(&files, goes_on, |note| cx.in_graph.note(&note)) => {}
        () = cx.in_graph.agent_stops() => return Err("the wait for a lock was cancelled".into()),
    }
    cx.in_graph.clear_note();
    Ok(())
}

/// A digest of the state of a package.
pub(super) async fn digest_of(name: &str) -> Option<u64> {
    let manager = detect::host_manager().ok()?;
    Some(blocking(|| manager.look()).await.ok()?.present(name).map_or(0, database::digest))
}

impl Vertex {
    /// Whether the resource is to install a package that the host lacks in any version.
    pub fn is_missing_package(&self) -> bool {
        let goal = read(&self.id, &self.fields).ok().filter(|goal| !goal.removes());
        let database = detect::host_manager().and_then(|manager| manager.glance());
        let (Some(goal), Ok(database)) = (goal, database) else { return false };
        !Goal { state: State::Installed, ..goal }.is_met(&database)
    }
}

/// A digest of the installed packages. This blocks.
pub(super) fn installed_digest() -> Option<u64> {
    Some(detect::host_manager().ok()?.look().ok()?.digest)
}

/// The chosen files and directories of the installed packages, each with its package. This blocks.
pub(super) fn installed_files(is_wanted: &dyn Fn(&str) -> bool) -> Vec<(String, String)> {
    detect::host_manager().map(|manager| manager.files(is_wanted)).unwrap_or_default()
}

#[derive(Debug)]
struct Pkg {
    goal: Goal,
    /// The field `allowdowngrade`. Without it, a rollback differs from a deploy.
    declared_downgrade: Option<bool>,
    /// The digest of the host's packages and lists when `state: newest` was last confirmed.
    newest_at: Mutex<Option<u64>>,
    /// The change that the last dry run has found, with the digest of the host before that run.
    preview: Mutex<Option<(Option<u64>, Outcome)>>,
}

impl Pkg {
    fn new(goal: Goal) -> Self {
        Pkg {
            goal,
            declared_downgrade: None,
            newest_at: Mutex::new(None),
            preview: Mutex::new(None),
        }
    }

    fn file(&self) -> Option<PathBuf> {
        self.goal.file.as_ref().map(PathBuf::from)
    }

    /// Whether the package manager has confirmed the newest version at this digest.
    fn is_newest_at(&self, digest: u64) -> bool {
        *self.newest_at.lock().unwrap_or_else(PoisonError::into_inner) == Some(digest)
    }
}

#[async_trait]
impl Resource for Pkg {
    fn watches(&self) -> Vec<Watch> {
        static ROUNDS: LazyLock<Arc<dyn Source>> = LazyLock::new(|| Arc::new(lists::Rounds));
        let files = detect::host_manager().map(|manager| manager.watches()).unwrap_or_default();
        let own = self.file().map(|path| crate::shared::edit::watches(&path)).unwrap_or_default();
        [files, own, vec![Watch::Source(ROUNDS.clone())]].concat()
    }

    fn relations(&self) -> Option<Relations> {
        let name = self.goal.name.split(':').next().unwrap_or_default();
        Some(Relations {
            provides: vec![Name::Package(name.to_owned())],
            absent: self.goal.state == State::Uninstalled,
            after: SOURCE_DIRECTORIES.iter().map(PathBuf::from).chain(self.file()).collect(),
            before: configuration_of(name),
            ..Relations::default()
        })
    }

    fn observe(&self) -> Option<u64> {
        let file = database::stamp(self.file().as_slice());
        Some(queue::settled_digest(detect::host_manager().ok()?) ^ lists::round() ^ file)
    }

    fn fresh(&self) -> Option<Arc<dyn Resource>> {
        let declared_downgrade = self.declared_downgrade;
        Some(Arc::new(Pkg { declared_downgrade, ..Pkg::new(self.goal.clone()) }))
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        downgrade::note(&self.goal.name, self.declared_downgrade, cx).await?;
        if cx.apply {
            return self.reach_goal(cx).await;
        }

        // Each simulation of dnf writes to a watched directory, and so causes another run.
        let digest = self.observe();
        let last = self.preview.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((last_digest, outcome)) = last
            && last_digest == digest
        {
            return Ok(outcome);
        }

        let outcome = self.reach_goal(cx).await?;
        if outcome != Outcome::Unchanged {
            let preview = Some((digest, outcome.clone()));
            *self.preview.lock().unwrap_or_else(PoisonError::into_inner) = preview;
        }
        Ok(outcome)
    }
}

impl Pkg {
    async fn reach_goal(&self, cx: &Context) -> Result<Outcome, String> {
        let Some(path) = &self.goal.file else { return self.converge(cx).await };

        let name = self.goal.name.clone();
        let file = path.clone();
        match blocking(move || Ok(PackageFile::read(&name, &file))).await? {
            Ok(file) => self.install_file(&file, cx).await,
            Err(error @ PackageFileError::Unreadable(_)) if !cx.apply => {
                Ok(Outcome::NotYet(format!("{path} {error}")))
            }
            Err(error) => Err(format!("{path} {error}")),
        }
    }

    async fn install_file(&self, file: &PackageFile, cx: &Context) -> Result<Outcome, String> {
        let goal = file.with_version(self.goal.clone());
        let pkg = Pkg { declared_downgrade: self.declared_downgrade, ..Pkg::new(goal) };
        if !cx.apply {
            return pkg.converge(cx).await;
        }

        companions::note_start(&pkg.goal);
        let outcome = pkg.converge(cx).await?;
        if companions::note_success(&pkg.goal.name) && outcome == Outcome::Unchanged {
            return Ok(Outcome::Changed(format!("version {} installed", file.version)));
        }
        Ok(outcome)
    }

    /// The goal, with the package files that its transaction must include.
    async fn with_companions(&self, apply: bool, cx: &Context) -> Result<Goal, String> {
        let mut goal = self.goal.clone();
        if goal.file.is_none() {
            return Ok(goal);
        }

        let cx = cx.clone();
        blocking(move || {
            let manager = detect::host_manager()?;
            goal.companions = companions::find(&goal, &*manager.look()?, &cx);
            goal.companions.retain(|other| manager.supports(other).is_ok());
            if apply {
                companions::announce(&goal.companions, manager, &cx)?;
            }
            Ok(goal)
        })
        .await
    }

    async fn converge(&self, cx: &Context) -> Result<Outcome, String> {
        let manager = detect::host_manager()?;
        manager.supports(&self.goal)?;
        let database = blocking(|| manager.look()).await?;
        let name = &self.goal.name;
        if let Some(source) = sources::awaited_by(&self.goal, &database, cx) {
            return Err(format!(
                "the first installation of {name} waits for {source}, which has not worked yet; \
                 fix or remove that source"
            ));
        }

        let before = companions::database_before(name);
        undo::record(name, before.as_ref().unwrap_or(&database), cx).await?;
        if self.goal.hold == Some(true)
            && database.present(name).is_none()
            && let Some(provider) = database.provider(name, "*")
        {
            return Err(format!("{provider} provides {name}; put the hold on {provider} instead"));
        }
        let is_met = self.goal.is_met(&database) && self.goal.marks(&database).is_empty();
        let digest = (self.goal.state == State::Newest).then(|| manager.digest() ^ lists::round());
        let is_broken =
            transaction::needs_repair(&database) && locks::holder(&manager.lock_files()).is_none();
        if is_met && !is_broken && digest.is_none_or(|digest| self.is_newest_at(digest)) {
            return Ok(Outcome::Unchanged);
        }
        if systemd::is_shutting_down().await {
            return Ok(Outcome::NotYet(systemd::SHUTS_DOWN.to_owned()));
        }
        let verb = if self.goal.state == State::Uninstalled { "remove" } else { "install" };
        let permission = if cx.apply { needs_root(&format!("{verb} packages")) } else { Ok(()) };
        if !is_met {
            permission.clone()?;
        }
        // Any user may ask whether a newer version exists.
        let apply = cx.apply && permission.is_ok();
        if is_broken && !apply {
            cx.in_graph.warn("dpkg has unfinished work; see `dpkg --audit`");
        }
        if apply {
            cx.prepare_change().await?;
        }
        let mut goal = self.with_companions(apply, cx).await?;
        if matches!(goal.state, State::Version(_)) && cx.in_graph.notes.has_returned() {
            goal.allow_downgrade =
                downgrade::is_allowed_in_rollback(name, self.declared_downgrade, &cx.state_dir);
            goal.upgrades = parts::upgrades(name, &cx.state_dir);
        }
        let failed_changes = transaction::failed_changes();
        let outcome = queue::submit(manager, &goal, apply, cx).await;
        // The transaction of a cancelled run goes on, so its scripts may still fail.
        if transaction::failed_changes() != failed_changes || cx.cancel.is_cancelled() {
            cx.in_graph.forbid_retry();
        }
        let outcome = outcome?;
        if outcome == Outcome::Unchanged {
            *self.newest_at.lock().unwrap_or_else(PoisonError::into_inner) = digest;
            return Ok(outcome);
        }
        permission.map(|()| outcome)
    }
}
