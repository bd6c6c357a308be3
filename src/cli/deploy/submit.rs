//! `quorate deploy DIRECTORY` checks a directory, stores it, and waits until the hosts have applied
//! it. With `--steps`, the command deploys to a larger group of hosts in each step.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value as Json, json};

use super::collectors::{Collected, Collectors, FinishedStep};
use super::wait::wait;
use super::{
    EXIT_HOSTS, Output, Submit, accept, chosen, consent, healthy, read_source, rollback, show,
    some_host_follows, with_new,
};
use crate::cli::outcome::{CommandResult, Completed};
use crate::cli::request::CommandError;
use crate::cli::{flags, remote, status};
use crate::colour::Palette;
use crate::fleet::connection::Connected;
use crate::fleet::deploy::check::{Change, Checked, Depth, check, returning_changes};
use crate::fleet::deploy::secrets::Secrets;
use crate::fleet::deploy::source::{self, Source};
use crate::fleet::deploy::writer::{self, Upload, Writer};
use crate::fleet::deploy::{NOTHING_DEPLOYED, failed, names};
use crate::fleet::known::{Known, read_deploys};
use crate::protocol::status::Status;
use crate::stderr::tell;
use quorate_base::ident::{HostName, ResourceId, shown};
use quorate_base::task;
use quorate_exchange::deploy::collectors::Outcome;
use quorate_exchange::deploy::consent::ShownCommands;
use quorate_exchange::deploy::harm::Harms;
use quorate_exchange::deploy::progress::{HostState, grouped};
use quorate_exchange::deploy::rollout::Expectation;
use quorate_exchange::deploy::{self, Changes, DeployRecord, Deploys, Submission, rollout};
use quorate_exchange::exchange::acks::Absence;
use quorate_exchange::exchange::convergence::FAILED_MAX;
use quorate_exchange::questions::Query;
use quorate_resources::undo;

/// How long a deploy waits for the errors of its failed hosts. This delays a rollback.
const ERRORS_LIMIT: std::time::Duration = std::time::Duration::from_secs(3);

pub(super) async fn run(
    path: &Path,
    submit: Submit,
    output: &Output,
    connected: &Connected,
) -> CommandResult {
    output.must_wait_if(!submit.steps.is_empty())?;
    if submit.healthy_for.is_some() && output.wait.is_zero() {
        let sentence = "--healthy-for cannot be used with --wait 0".to_owned();
        return Err(CommandError { code: crate::cli::EXIT_USAGE, sentence });
    }
    connected.announce();
    let folder = path.to_owned();
    let git = task::spawn_blocking(move || source::checkout(&folder));
    let mut known = Known::read(&*connected.store).await?;
    let mut source = read_source(path, &submit.on, submit.allow_incomplete, &known)?;
    submit.age_identity.iter().try_for_each(|identity| source.must_lack(identity))?;
    some_host_follows(&known, connected)?;
    let on = chosen(&submit.on, &source, &known)?;
    let steps = submit.steps.clone();
    let secrets = Secrets::of(&source, &known, &*connected.store).await?;
    let (identity, accepted) = (submit.age_identity.as_deref(), &submit.accept_new_key);
    secrets.new_readers().iter().for_each(tell);
    let sealed = secrets.seal(&source.directory, identity, accepted).await;
    let unsealed = sealed.map(|directory| source.directory = directory).err();
    source.checkout = git.await.ok().flatten();
    let mut new = NewDeploy {
        source,
        on,
        step: None,
        expected: Expectation::default(),
        undone: BTreeMap::new(),
        harms: Harms::default(),
        seen: ShownCommands::default(),
        submit,
        output,
        connected,
    };
    if let Some(error) = unsealed {
        // Report the mistakes in the site first. They need no key.
        new.check(&known, Depth::Mistakes).await?;
        return Err(error);
    }
    new.check_online(&known)?;
    if let Submission::Nothing(_) = new.submission(&known)? {
        return new.apply_at_once(&mut known).await;
    }
    let is_same = |(_, it): &(u64, &DeployRecord)| it.sha256 == new.source.directory.sha256();
    let unfinished = known.deploys.unfinished_rollback(&known.hosts);
    let begun = known.deploys.newest().filter(is_same).filter(|(id, _)| unfinished < Some(*id));
    let depth = match steps.is_empty() {
        true => Depth::Mistakes,
        false => Depth::Steps { begun: begun.map(|(id, _)| id) },
    };
    let checked = new.check(&known, depth).await?;
    tell(&checked.warnings);
    if !new.submit.again {
        let directory = &new.source.directory;
        tell(returning_changes(&*connected.store, &known, directory, &checked.hosts).await?);
    }
    new.submit.allow_undo = new.submit.allow_undo.or(checked.records.then_some(undo::LIMIT));
    let hosts = names(&checked.hosts);
    output.progress(format_args!("checked   {}, no errors for {hosts}\n", new.source.directory));
    output.progress(show::undone(&checked));
    new.undone = checked.undone;
    let earlier = begun.and_then(|(_, record)| record.undocmds.clone()).unwrap_or_default();
    new.seen = new.submit.consent.obtain(&checked.harms, earlier, output).await?;
    new.harms = checked.harms;
    secrets.remember_keys(&known, &*connected.store).await?;
    if steps.is_empty() {
        return new.apply_at_once(&mut known).await;
    }
    let begun = begun.map(|(_, record)| record);
    if let Some(host) = begun.and_then(|begun| rollout::lost_host(begun, &known.hosts)) {
        return Err(failed(format!(
            "{host} got this deploy in an earlier step and is now offline; run `quorate deploy \
             rollback`, or continue with --on HOST instead of --steps"
        )));
    }

    new.expected.old_failures = checked.old_failures;
    new.excuse_hosts(&checked.hosts, &known);
    let mut tries = checked.tries;
    let targets = checked.hosts.into_iter().filter_map(|host| tries.remove_entry(&host));
    let (online, offline) = targets.partition(|(host, _)| {
        known.hosts[host].is_reporting() && !new.expected.not_awaited.contains(host)
    });
    let stages = deploy::stages(&steps, &online, begun).map_err(failed)?;
    if stages.last() == Some(&None) {
        warn_about_untried(&online, &offline);
    }
    for (host, forecast) in &checked.collectors {
        if known.hosts[host].absence() == Some(Absence::TooOld)
            && let Some(wait) = forecast.interest.longest_wait()
        {
            new.expected.rule_waits.insert(host.clone(), wait);
        }
    }
    let collectors =
        Collectors::survey(&connected.store, &known, checked.collectors, begun).await?;
    new.apply_in_stages(stages, collectors).await
}

/// Warns if the last step gives an offline host a change that no online host can try.
fn warn_about_untried(online: &BTreeMap<HostName, Changes>, offline: &BTreeMap<HostName, Changes>) {
    let hosts = rollout::untried(online, offline);
    if !hosts.is_empty() {
        tell(format_args!(
            "warning: no step can try the changes for {}: an offline or paused host applies them \
             when it returns\n",
            names(&hosts)
        ));
    }
}

/// A directory to deploy, with the options of the command.
struct NewDeploy<'a> {
    source: Source,
    on: Option<Vec<String>>,
    /// The current step of `--steps`, and their number.
    step: Option<(u32, u32)>,
    expected: Expectation,
    /// See [`Checked::undone`].
    undone: BTreeMap<HostName, Vec<ResourceId>>,
    /// The harmful changes that the user has seen.
    harms: Harms,
    /// The commands that the user has seen.
    seen: ShownCommands,
    submit: Submit,
    output: &'a Output,
    connected: &'a Connected,
}

/// The result of a deploy: its number, and the state that each target host has reached.
struct Applied {
    id: u64,
    /// Whether this command wrote the deploy's record.
    is_new: bool,
    states: BTreeMap<HostName, HostState>,
    collected: Collected,
    /// The errors of the failed resources, each with its host.
    errors: Vec<(HostName, String)>,
    undone: BTreeMap<HostName, Vec<ResourceId>>,
    harms: Harms,
    expected: Expectation,
}

impl Applied {
    fn has_failed(&self) -> bool {
        rollout::has_failed(self.id, &self.states, &self.expected) || self.collected.has_failed()
    }

    fn exit_code(&self) -> u8 {
        let holds = self.states.values().any(HostState::holds_undos);
        // A paused host causes no rollback, but the deploy has not reached it.
        let waits = self.states.values().any(|state| matches!(state, HostState::Busy(_)));
        if holds || waits || self.has_failed() { EXIT_HOSTS } else { 0 }
    }

    fn json(&self) -> Json {
        let hosts = show::states_json(&self.states);
        let mut document =
            json!({"v": 1, "deploy": self.id, "stored": self.is_new, "hosts": hosts});
        if !self.errors.is_empty() {
            let error =
                |(host, text): &(HostName, String)| json!({"host": host.as_str(), "text": text});
            document["errors"] = self.errors.iter().map(error).collect();
        }
        if !self.undone.is_empty() {
            let of_host = |(host, all): (&HostName, &Vec<ResourceId>)| {
                let resources = Vec::from_iter(all.iter().map(ToString::to_string));
                json!({"host": host.as_str(), "resources": resources})
            };
            document["undoes"] = self.undone.iter().map(of_host).collect();
        }
        self.collected.add_to(&mut document);
        consent::add_to(&mut document, &self.harms);
        document
    }

    fn text(&self, palette: Palette) -> String {
        let errors = self.errors.iter().map(|(host, text)| (host, text.clone()));
        show::states(&self.states, Some(self.id), palette)
            + &self.collected.text(&self.states)
            + &remote::lines(errors)
    }

    fn answer(&self, output: &Output) -> Completed {
        if output.json {
            return Completed::text(show::document(&self.json())).with_code(self.exit_code());
        }
        let mut text = self.text(Palette::stdout());
        let mut judged = self.states.iter().filter(|(host, it)| !self.expected.excuses(host, it));
        if judged.any(|(_, state)| matches!(state, HostState::Failed { .. })) {
            let next = format!("to undo it, run `quorate deploy rollback --from {}`", self.id);
            text += &format!("deploy {} stays active; {next}\n", self.id);
        }
        Completed::text(text).with_code(self.exit_code())
    }
}

impl NewDeploy<'_> {
    /// With `--require-online`, fails if a selected host is offline.
    fn check_online(&self, known: &Known) -> Result<(), CommandError> {
        if !self.submit.require_online {
            return Ok(());
        }
        let (_, record, _) =
            with_new(known, &self.source.directory, self.on.clone(), &self.connected.by);
        let offline = known.hosts.iter().filter(|(_, host)| host.follows() && !host.online);
        let offline = offline.map(|(name, _)| name).filter(|name| record.is_for(name));
        let offline: Vec<HostName> = offline.cloned().collect();
        if offline.is_empty() {
            return Ok(());
        }
        Err(failed(format!(
            "the agent on {} is offline; start it, or leave out --require-online{NOTHING_DEPLOYED}",
            names(&offline)
        )))
    }

    /// Notes which of `hosts` are paused, and says what will cause no rollback.
    fn excuse_hosts(&mut self, hosts: &[HostName], known: &Known) {
        let mut rows = Vec::new();
        for host in hosts.iter().filter(|host| known.hosts[*host].online) {
            if let Some(pause) = known.hosts[host].status().and_then(|it| it.paused.as_ref()) {
                self.expected.not_awaited.insert(host.clone());
                rows.push((host.to_string(), format!("{pause}; the steps do not wait for that")));
            }
            for name in self.expected.old_failures.get(host).iter().flat_map(|old| &old.names) {
                let text = "already fails without this deploy, and causes no rollback";
                rows.push((host.to_string(), format!("{} {text}", shown(name))));
            }
        }
        for (hosts, text) in grouped(rows) {
            tell(format_args!("warning: on {hosts}: {text}\n"));
        }
    }

    fn submission(&self, known: &Known) -> Result<Submission, CommandError> {
        let terms = (self.submit.again, self.submit.after);
        let (_, record, _) =
            with_new(known, &self.source.directory, self.on.clone(), &self.connected.by);
        rollout::submission(&record, terms, &known.deploys, &known.hosts).map_err(failed)
    }

    /// Compiles the graph that each host would get from this deploy. Fails if there is a mistake.
    async fn check(&self, known: &Known, depth: Depth) -> Result<Checked, CommandError> {
        let (id, _, after) =
            with_new(known, &self.source.directory, self.on.clone(), &self.connected.by);
        let change = Change { after: &after, new: Some((id, &self.source)), depth };
        let checked = check(&*self.connected.store, known, change).await?;
        accept(&checked, &self.source.directory, self.output.json)?;
        let limit = self.submit.allow_undo.unwrap_or(undo::LIMIT);
        if let Some((count, host)) =
            checked.most_undone.as_ref().filter(|(count, _)| *count > limit)
        {
            // A typo may be the cause.
            tell(checked.warnings.clone() + &consent::warnings(&checked.harms));
            return Err(failed(format!(
                "this deploy undoes {} on {host}, and the limit is {limit}; read `quorate plan`, \
                 then pass --allow-undo {count}",
                quorate_base::ident::counted(*count, "resource")
            )));
        }
        Ok(checked)
    }

    /// Repeats the check for a changed cluster. Fails if a harm is new to the user.
    async fn check_again(&self, known: &Known) -> Result<Checked, CommandError> {
        let depth = if self.step.is_some() { Depth::OneStep } else { Depth::Mistakes };
        let checked = self.check(known, depth).await?;
        let command = checked.harms.commands.iter().find(|it| !self.seen.allows(it));
        let change = checked.harms.demanding().find(|it| !self.harms.changes.contains(it));
        let news = match (command, change) {
            (Some(it), _) => format!("{} would now run the `undocmd` of {}", it.host, it.resource),
            (None, Some(it)) => format!("{} on {} now needs your consent", it.subject, it.host),
            (None, None) => return Ok(checked),
        };
        Err(failed(format!(
            "the cluster has changed, and {}; read `quorate plan`, and deploy again",
            source::shown_path(&news)
        )))
    }

    /// Stores the checked directory as a deploy, and waits until the target hosts have applied it.
    async fn apply(&self, known: &mut Known) -> Result<Applied, CommandError> {
        let Connected { store, by, .. } = self.connected;
        let (id, deploys) = self.store(known).await?;
        let is_new = deploys != known.deploys;
        self.output.progress(match is_new {
            true => format!("deploy {id}  stored\n"),
            false => format!("nothing to deploy: deploy {id} has the same content\n"),
        });
        let is_meant = |host: &&HostName| deploys.get(id).is_some_and(|one| one.is_for(host));
        let hosts = known.hosts.keys().filter(is_meant).cloned().collect();
        let mut expected = self.expected.clone();
        let states =
            wait(store, (known, deploys.clone()), &hosts, &mut expected, self.output.wait).await;
        if is_new {
            writer::note_outcomes(&**store, &known.deploys, &known.states()).await;
            writer::note_outcomes(&**store, &deploys, &states).await;
        }
        if is_new && let Err(error) = writer::clean(store, by, known).await {
            tell(format_args!("warning: old deploys were not removed: {}\n", error.sentence));
        }
        let failed = states.iter().filter(|(_, it)| matches!(it, HostState::Failed { .. }));
        let errors = self.errors(failed.map(|(host, _)| host).collect()).await.unwrap_or_default();
        Ok(Applied {
            id,
            is_new,
            states,
            collected: Collected::default(),
            errors,
            undone: self.undone.clone(),
            harms: self.harms.clone(),
            expected,
        })
    }

    async fn apply_at_once(&self, known: &mut Known) -> CommandResult {
        let mut applied = self.apply(known).await?;
        self.observe_health(&mut applied).await?;
        Ok(applied.answer(self.output))
    }

    /// With `--healthy-for`, watches the hosts of a deploy that has succeeded so far.
    async fn observe_health(&self, applied: &mut Applied) -> Result<(), CommandError> {
        let Some(time) = self.submit.healthy_for else { return Ok(()) };
        if applied.has_failed() {
            return Ok(());
        }
        let seconds = time.as_secs();
        self.output.progress(format_args!("watching  the hosts' health for {seconds} s\n"));

        let store = &self.connected.store;
        let hosts = applied.states.keys().cloned().collect();
        let limit = self.output.wait;
        let states = healthy::observe(store, &hosts, &mut applied.expected, time, limit).await;
        applied.states = states.map_err(|error| unfinished(applied.id, &error))?;
        if !applied.has_failed() {
            return Ok(());
        }

        let failed = applied.states.iter().filter(|(_, it)| matches!(it, HostState::Failed { .. }));
        let errors = self.errors(failed.map(|(host, _)| host).collect()).await;
        applied.errors = errors.unwrap_or_default();
        if let Ok(deploys) = read_deploys(&**store).await {
            writer::note_outcomes(&**store, &deploys, &applied.states).await;
        }
        Ok(())
    }

    /// Asks the failed hosts for their errors, while they still have them.
    async fn errors(&self, failed: Vec<&HostName>) -> Option<Vec<(HostName, String)>> {
        failed.first()?;
        let hosts = Known::read(&*self.connected.store).await.ok()?.among(failed);
        let answers = remote::ask(self.connected, &hosts, &Query::Status, None, ERRORS_LIMIT);
        let mut errors = Vec::new();
        for (host, answer) in answers.await.ok()? {
            let status = Status::from_json(&answer.unwrap_or_default());
            errors
                .extend(status::errors(&status).take(FAILED_MAX).map(|text| (host.clone(), text)));
        }
        Some(errors)
    }

    /// Writes this deploy to the cluster's store, unless it is already there. Returns the deploy's
    /// number, and the updated list of all deploys.
    async fn store(&self, known: &mut Known) -> Result<(u64, Deploys), CommandError> {
        let Connected { store, by, .. } = self.connected;
        let (mut id, mut upload) = self.upload(known)?;
        if let Some(first) = &upload
            && !first.store_without_lock(&**store, known).await?
        {
            let writer = Writer::lock(store, by).await?;
            let stored = self.store_with_lock(&writer, known).await;
            writer.unlock().await;
            (id, upload) = stored?;
        }
        Ok((id, known.deploys.with(upload.map(|upload| (id, upload.record)))))
    }

    async fn store_with_lock(
        &self,
        writer: &Writer,
        known: &mut Known,
    ) -> Result<(u64, Option<Upload<'_>>), CommandError> {
        // This command checked the files for mistakes before it took the lock. If another command
        // has deployed in the meantime, check the files again.
        if read_deploys(&*self.connected.store).await? != known.deploys {
            *known = Known::read(&*self.connected.store).await?;
            self.check_again(known).await?;
        }
        let (id, upload) = self.upload(known)?;
        if let Some(upload) = &upload {
            writer.store(upload, |bytes| show::progress(bytes, upload.data.len())).await?;
        }
        Ok((id, upload))
    }

    /// Returns the number of the deploy, and the data to upload. There is no upload if the store
    /// already has this deploy.
    fn upload(&self, known: &Known) -> Result<(u64, Option<Upload<'_>>), CommandError> {
        let (id, mut record, data) = match self.submission(known)? {
            Submission::Nothing(id) => {
                // A last step that adds no host must still mark the rollout as finished.
                let is_last = self.step.is_none_or(|(step, steps)| step == steps);
                let unfinished = known.deploys.get(id).filter(|it| it.unfinished_step().is_some());
                let Some(record) = unfinished.filter(|_| is_last) else {
                    return Ok((id, None));
                };
                (id, record.clone(), &[][..])
            }
            Submission::Extend(id, record) => (id, *record, &[][..]),
            Submission::Store => {
                let (id, record, _) =
                    with_new(known, &self.source.directory, self.on.clone(), &self.connected.by);
                let message = self.submit.message.clone();
                let git = self.source.checkout.clone();
                (id, DeployRecord { message, git, ..record }, self.source.directory.data())
            }
        };
        record.allow_undo = self.submit.allow_undo.max(record.allow_undo);
        record.undocmds.get_or_insert_default().merge(&self.seen);
        record.return_after =
            self.submit.return_after.map(flags::whole_seconds).or(record.return_after);
        (record.step, record.steps) = self.step.unzip();
        Ok((id, Some(Upload { id, record, data })))
    }

    /// Extends the deploy to more hosts, one stage at a time. If the deploy fails on a host, this
    /// method stops after that stage and undoes the deploy.
    async fn apply_in_stages(
        mut self,
        stages: Vec<Option<Vec<String>>>,
        mut collectors: Collectors,
    ) -> CommandResult {
        let (all, count) = (self.on.clone(), u32::try_from(stages.len()).unwrap_or(u32::MAX));
        let mut last: Option<Applied> = None;
        for (number, hosts) in (1..).zip(stages) {
            self.expected.testers = hosts.clone().unwrap_or_default();
            self.step = Some((number, count));
            self.on = hosts.or_else(|| all.clone());
            let hosts = self.on.as_ref().map_or_else(|| "all hosts".to_owned(), |on| on.join(", "));
            if let Some(last) = &last {
                self.output.progress(last.text(Palette::stderr()));
            }
            self.output.progress(format_args!("step {number}/{count}  {hosts}\n"));
            let mut applied =
                self.apply_stage(&mut collectors).await.map_err(|error| match &last {
                    Some(last) if error.code != EXIT_HOSTS => unfinished(last.id, &error),
                    _ => error,
                })?;
            if let Some(last) = last.filter(|_| self.output.json) {
                // The one document stands for all steps.
                for (host, outcome) in last.collected.outcomes {
                    applied.collected.outcomes.entry(host).or_insert(outcome);
                }
            }
            if applied.has_failed() {
                return self.undo(&applied).await.map_err(|error| unfinished(applied.id, &error));
            }
            // If somebody else deploys or rolls back in the meantime, the next step must fail
            // instead of overriding that change.
            (self.submit.after, self.submit.again) = (Some(applied.id), false);
            last = Some(applied);
        }
        Ok(last.map(|applied| applied.answer(self.output)).unwrap_or_default())
    }

    /// Checks the directory again, and then deploys it to the hosts of one stage.
    ///
    /// The check before the first stage is not enough, because it assumed that all target hosts get
    /// the deploy at once. With `--steps`, the hosts of later stages still publish their old
    /// exports. Collecting these old exports can cause errors.
    async fn apply_stage(&mut self, collectors: &mut Collectors) -> Result<Applied, CommandError> {
        let store = &self.connected.store;
        let mut known = Known::read(&**store).await?;
        self.check_online(&known)?;
        let forecasts = &self.check_again(&known).await?.collectors;
        let blocked = forecasts.iter().filter(|(_, forecast)| forecast.is_blocked);
        self.expected.may_block = blocked.map(|(host, _)| host.clone()).collect();
        for host in forecasts.keys() {
            let is_tester = self.expected.testers.contains(&host.to_string());
            if known.hosts[host].absence() == Some(Absence::Paused) && !is_tester {
                self.expected.not_awaited.insert(host.clone());
            }
        }
        let mut applied = self.apply(&mut known).await?;
        if applied.has_failed() {
            return Ok(applied);
        }

        let is_begun = |host| known.deploys.get(applied.id).is_some_and(|it| it.is_for(host));
        let is_repeated = matches!(self.step, Some((1, _))) && applied.states.keys().any(is_begun);
        let before = (!is_repeated).then_some(&known);
        let step = FinishedStep { before, hosts: &applied.states, forecasts };
        let collected = collectors.wait(store, step, self.output.wait, true).await;
        applied.collected = collected.map_err(|error| unfinished(applied.id, &error))?;
        let outcomes = applied.collected.outcomes.iter();
        let failed = outcomes.filter(|(_, it)| matches!(it, Outcome::Failed(_)));
        let errors = self.errors(failed.map(|(host, _)| host).collect()).await;
        applied.errors.extend(errors.unwrap_or_default());
        self.observe_health(&mut applied).await?;
        Ok(applied)
    }

    /// Rolls back the deploy after one of its steps (`--steps`) has failed. The parameter `stage`
    /// is the result of that step.
    async fn undo(&self, stage: &Applied) -> CommandResult {
        self.output.progress(stage.text(Palette::stderr()));
        let known = Known::read(&*self.connected.store).await?;
        if !rollout::may_undo(stage.id, &known.deploys) {
            return Err(failed("somebody else has deployed or rolled back at the same time"));
        }
        let ids = [stage.id];
        // A collecting host recovers only when the exports that it cannot use are gone.
        let mut broken = stage.collected.exporters.clone();
        for (host, state) in &stage.states {
            if state.has_failed() && !self.expected.excuses(host, state) {
                broken.insert(host.clone());
            }
        }
        let steps = &self.submit.steps;
        let checked =
            rollback::Rollback::check(known, ids.to_vec(), steps, broken, self.connected).await?;
        let reason = rollback::Reason::FailedStep;
        let rollback::Finished { states, undos, .. } =
            checked.apply(reason, self.output, self.connected).await?;
        if !self.output.json {
            let text = undos.text() + &show::states(&states, None, Palette::stdout());
            return Ok(Completed::text(text).with_code(EXIT_HOSTS));
        }
        let mut document = stage.json();
        document["rolled_back"] = json!(ids);
        undos.add_to(&mut document);
        document["hosts_after_rollback"] = show::states_json(&states);
        Ok(Completed::text(show::document(&document)).with_code(EXIT_HOSTS))
    }
}

/// Builds the error for a deploy that failed after some hosts had already received it.
fn unfinished(id: u64, error: &CommandError) -> CommandError {
    let why = error.sentence.trim_end_matches(NOTHING_DEPLOYED);
    let next = "`quorate deploy status` shows which hosts run it";
    CommandError { code: EXIT_HOSTS, sentence: format!("deploy {id} is unfinished: {why}; {next}") }
}
