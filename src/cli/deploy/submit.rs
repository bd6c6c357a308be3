//! `quorate deploy DIRECTORY` checks a directory, stores it, and waits until the hosts have applied
//! it. With `--steps`, the command deploys to a larger group of hosts in each step.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value as Json, json};

use super::console::{DeployConsole, NewDeploy};
use super::held::{self, Held};
use super::{
    EXIT_HOSTS, Output, Submit, advice, chosen, outcome, read_source, show, some_host_follows,
    steps, with_new,
};
use crate::cli::outcome::{CommandResult, Completed};
use crate::cli::{confirmation, flags, remote};
use quorate_base::colour::Palette;
use quorate_base::ident::HostName;
use quorate_base::stderr::tell;
use quorate_base::task;
use quorate_exchange::deploys::Deploys;
use quorate_exchange::deploys::destructive::DestructiveChanges;
use quorate_exchange::deploys::progress::{HostState, KnownHosts};
use quorate_fleet::CommandError;
use quorate_fleet::connection::Connected;
use quorate_fleet::deploy::driver::RolloutDriver;
use quorate_fleet::deploy::secrets::Secrets;
use quorate_fleet::deploy::{inquiry, source};
use quorate_fleet::known::Known;
use quorate_fleet::plan::check::{Change, Depth, check};
use quorate_fleet::rollout::verdict::DeployVerdict;
use quorate_fleet::rollout::{
    self, DeployRequest, DeployResult, RolloutError, RolloutGoal, RolloutMachine, RolloutOutcome,
    StopCause,
};

pub(super) async fn run(
    path: &Path,
    submit: Submit,
    output: &Output,
    connected: &Connected,
) -> CommandResult {
    output.must_wait_if(!submit.steps.is_empty())?;
    if submit.healthy_for.is_some() && output.wait().is_zero() {
        return Err(CommandError::usage("--healthy-for cannot be used with --wait 0"));
    }
    connected.announce();

    let folder = path.to_owned();
    let git = task::spawn_blocking(move || source::checkout(&folder));
    let mut known = Known::read(&*connected.store).await?;
    if held::confirm_lockouts(&submit.approval, &known, connected).await? {
        known = Known::read(&*connected.store).await?;
    }
    let mut source = read_source(path, &submit.on, submit.allow_incomplete, &known)?;
    submit.age_identity.iter().try_for_each(|identity| source.must_lack(identity))?;
    some_host_follows(&known, connected)?;
    let on = chosen(&submit.on, &source, &known)?;
    let steps = steps::resolve(&submit.steps, on.as_deref(), Some(&source.directory), &known)?;

    let secrets = Secrets::of(&source, &known, &*connected.store).await?;
    secrets.new_readers().iter().for_each(tell);
    let identity = submit.age_identity.as_deref();
    let sealed = secrets.seal(&source.directory, identity, &submit.accept_new_key).await;
    let seal_error = sealed.map(|directory| source.directory = directory).err();
    source.checkout = git.await.ok().flatten();

    let mut deploy = NewDeploy {
        directory: &source.directory,
        secrets: &secrets,
        submit: &submit,
        undone: BTreeMap::new(),
        harms: DestructiveChanges::default(),
    };
    if let Some(error) = seal_error {
        // Report the mistakes in the site first. They need no key.
        let (id, after) = with_new(&known, &source.directory, on, &connected.by);
        let change = Change::new(&after, Some((id, &source)), Depth::Mistakes);
        deploy.accept(&check(&*connected.store, &known, change).await?, output)?;
        return Err(error);
    }

    let request = DeployRequest {
        record: rollout::record_of(&source.directory, on, &connected.by),
        git: source.checkout.clone(),
        message: submit.message.clone(),
        again: submit.again,
        after: submit.after,
        require_online: submit.require_online,
        allow_undo: submit.allow_undo,
        return_after_seconds: submit.return_after.map(flags::whole_seconds),
        healthy_for: submit.healthy_for,
    };
    let settings = output.settings(&steps, connected);
    let machine = RolloutMachine::new(RolloutGoal::Deploy(Box::new(request)), settings);
    let approval = &submit.approval;
    let mut console = DeployConsole { output, connected, approval, deploy: Some(&mut deploy) };
    let mut driver = RolloutDriver::new(connected, known, Some(&source));
    let ended = driver.run(machine, &mut console).await;
    if let Err(RolloutError {
        cause: StopCause::BrokenTarget(_),
        unfinished_deploy: Some(id),
        ..
    }) = &ended
    {
        let advice = advice::after_failure(*id, connected).await;
        if output.json {
            tell(advice);
        } else {
            return Ok(Completed::text(advice).with_code(EXIT_HOSTS));
        }
    }
    match ended.map_err(outcome::error)? {
        RolloutOutcome::Deployed(result) => Ok(answer(&result, &deploy, output, connected).await),
        RolloutOutcome::TurnedBack(result, rollback) => {
            let undos = outcome::undos(&rollback, connected).await;
            let held = Held::after(&rollback.states, connected).await;
            let text = if output.json {
                let mut document = document(&result, &deploy);
                held.add_to(&mut document);
                document["verdict"] = json!(DeployVerdict::Failed);
                document["rolled_back"] = json!(rollback.ids);
                undos.add_to(&mut document);
                document["hosts_after_rollback"] = show::states_json(&rollback.states);
                show::document(&document)
            } else {
                outcome::rollback_text(&rollback, &undos, &held)
            };
            Ok(Completed::text(text).with_code(EXIT_HOSTS))
        }
        RolloutOutcome::RolledBack(_)
        | RolloutOutcome::AlreadyRolledBack(_)
        | RolloutOutcome::Planned { .. } => unreachable!("only a rollback ends like this"),
    }
}

async fn answer(
    result: &DeployResult,
    deploy: &NewDeploy<'_>,
    output: &Output,
    connected: &Connected,
) -> Completed {
    let step = &result.last_step;
    // The deploy is over, so a failure to learn more about it is no error.
    let mut known = None;
    let mut rules = Vec::new();
    let mut held = Held::default();
    if !output.wait().is_zero() {
        held = Held::after(&step.states, connected).await;
        known = Known::read(&*connected.store).await.ok();
    }
    let verdict = match &known {
        Some(known) => {
            rules = inquiry::unfulfilled_rules(known, connected).await.unwrap_or_default();
            result.verdict(&known.deploys, &known.hosts)
        }
        None => result.verdict(&Deploys::default(), &KnownHosts::new()),
    };
    let is_good =
        if output.wait().is_zero() { !result.has_failed() } else { verdict == DeployVerdict::Done };
    let code = if is_good { 0 } else { EXIT_HOSTS };

    if output.json {
        let mut document = document(result, deploy);
        document["verdict"] = json!(verdict);
        held.add_to(&mut document);
        if !rules.is_empty() {
            document["rules"] = host_texts(&rules);
        }
        return Completed::text(show::document(&document)).with_code(code);
    }

    let mut text = outcome::deploy_text(result, Palette::stdout());
    rules.retain(|line| !step.errors.contains(line));
    text += &remote::lines(rules.iter().map(|(host, text)| (host, text.clone())));
    text += &held.text();
    if !output.wait().is_zero() {
        text += &show::verdict_line(result.id, verdict);
    }
    // A host that has gone offline could not take a rollback.
    let is_lost = |state: &HostState| *state == HostState::WentOffline;
    let has_failure = |state: &HostState| matches!(state, HostState::Failed { .. });
    let is_unreachable =
        step.states.values().any(is_lost) && !step.states.values().any(has_failure);
    if verdict == DeployVerdict::Failed && !is_unreachable {
        text += &advice::after_failure(result.id, connected).await;
    }
    text += &held.advice("this command");
    Completed::text(text).with_code(code)
}

/// The one document stands for all steps.
fn document(result: &DeployResult, deploy: &NewDeploy<'_>) -> Json {
    let step = &result.last_step;
    let hosts = show::states_json(&step.states);
    let mut document =
        json!({"v": 1, "deploy": result.id, "stored": result.is_new, "hosts": hosts});

    if !step.errors.is_empty() {
        document["errors"] = host_texts(&step.errors);
    }

    let mut undoes = Vec::new();
    for (host, resources) in &deploy.undone {
        let resources = Vec::from_iter(resources.iter().map(ToString::to_string));
        undoes.push(json!({"host": host.as_str(), "resources": resources}));
    }
    if !undoes.is_empty() {
        document["undoes"] = undoes.into();
    }

    if !step.stopping.is_empty() {
        document["stopped_on"] = step.stopping.iter().map(|host| host.as_str()).collect();
    }
    outcome::add_collectors(&mut document, &result.collectors);
    confirmation::add_to(&mut document, &deploy.harms);
    document
}

fn host_texts(texts: &[(HostName, String)]) -> Json {
    texts.iter().map(|(host, text)| json!({"host": host.as_str(), "text": text})).collect()
}
