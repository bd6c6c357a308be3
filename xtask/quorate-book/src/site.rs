//! The containers of `quorate test`: forms a cluster of the user's hosts, and runs the stages.
//!
//! `src/cli/trial.rs` of the agent describes the input.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use lab::paths::Exit;
use lab::ui::{Ui, counted};
use lab::{Debian, Event, Lab, Machines};
use quorate_protocol::status::Status;
use quorate_protocol::verdict::Purpose;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use viewer::trial::{self, COMMAND_LIMIT, DEPLOY};

/// The resources that have work to do after each boot.
const AT_EACH_BOOT: [&str; 7] =
    ["svc[", "msg[", "print[", "timer[", "noop[", "file[/run/", "file[/tmp/"];

/// Arguments of `site`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The program that the nodes run
    #[arg(long)]
    agent: PathBuf,
    /// The directory with a script for each host
    #[arg(long)]
    tests: PathBuf,
}

#[derive(Deserialize)]
struct Plan {
    /// The labels of each host.
    hosts: BTreeMap<String, BTreeMap<String, String>>,
    packages: Vec<String>,
    unused_roles: Vec<String>,
    untested_kinds: Vec<String>,
    has_old: bool,
    online: bool,
    keep: bool,
    junit: Option<PathBuf>,
    json: bool,
}

#[derive(Deserialize)]
struct HostEvent {
    n: u64,
    kind: String,
    action: String,
    subject: String,
}

#[derive(Serialize)]
struct Stage {
    stage: &'static str,
    ok: bool,
    text: String,
    seconds: f64,
}

struct Test<'a> {
    lab: Lab,
    plan: &'a Plan,
    args: &'a Args,
    /// The only voter, which also deploys.
    first: &'a str,
}

/// Runs the command.
pub(crate) fn run(args: &Args, allows_systemd: bool, net_admin: bool) -> anyhow::Result<ExitCode> {
    ensure!(allows_systemd, "the nodes run systemd; pass --allow-systemd");
    let mut bundle = Vec::new();
    std::io::stdin().read_to_end(&mut bundle)?;
    let (plan, archive) = trial::read_bundle::<Plan>(&bundle)?;

    let ui = Ui::new(plan.json, false);
    let names: Vec<String> = plan.hosts.keys().cloned().collect();
    let first = plan.hosts.keys().next().context("there is no host")?;
    ui.line("nodes", &format!("starting {}", names.join(", ")));
    let debian = Debian {
        packages: plan.packages.iter().flat_map(|name| lab::package_name(name)).collect(),
    };
    let machines = Machines { names, internet: plan.online, net_admin, ..Machines::default() };
    let name = format!("site-{}", std::process::id());
    let lab = Lab::of_servers(name, machines, args.agent.clone(), &debian, ui)?;
    let test = Test { lab, plan: &plan, args, first };
    let stages = test.stages(archive, ui);
    if plan.keep {
        for (number, host) in (1..).zip(plan.hosts.keys()) {
            eprintln!(
                "kept      {host}: docker exec -it quorate-{}-h{number} bash",
                test.lab.name()
            );
        }
        std::mem::forget(test.lab);
    }
    if let Some(file) = &plan.junit {
        let cases = stages
            .iter()
            .map(|stage| (stage.stage, stage.seconds, (!stage.ok).then(|| stage.text.clone())));
        std::fs::write(file, chapters::commands::check::junit_of("site", cases))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    if plan.json {
        println!("{}", serde_json::json!({"v": 1, "stages": stages}));
    }
    Ok(if stages.iter().all(|stage| stage.ok) { ExitCode::SUCCESS } else { Exit::FAILED.into() })
}

/// Why `quorate status` fails on a host.
fn problems(status: &Status) -> Vec<String> {
    let verdict = status.verdict();
    let mut texts = Vec::new();
    for problem in verdict.failures(Purpose::Status).filter(|problem| !problem.text.is_empty()) {
        texts.push(problem.text.clone());
    }
    if texts.is_empty() && verdict.fails(Purpose::Status) {
        texts.push("`quorate status` fails; pass --keep, and run it on the node".to_owned());
    }
    texts
}

impl Test<'_> {
    fn stages(&self, archive: &[u8], ui: Ui) -> Vec<Stage> {
        let mut stages = Vec::new();
        let mut passes = |stage, work: &dyn Fn() -> anyhow::Result<String>| {
            let start = Instant::now();
            let phase = ui.phase(stage, 0);
            let result = work();
            drop(phase);
            lab::wait_if_ending();
            let ok = result.is_ok();
            let text = result.unwrap_or_else(|why| format!("{why:#}"));
            let shown = text.replace(|letter: char| letter.is_control() && letter != '\n', " ");
            let shown = shown.replace('\n', &format!("\n{:18}", ""));
            ui.line(stage, &format!("{:8}{shown}", if ok { "ok" } else { "FAILED" }));
            stages.push(Stage { stage, ok, text, seconds: start.elapsed().as_secs_f64() });
            ok
        };
        if passes("prepare", &|| self.prepare(archive)) && passes("converge", &|| self.converge()) {
            passes("again", &|| self.again());
            passes("verify", &|| self.verify());
        }
        stages
    }

    /// Runs a script that must succeed.
    fn sh(&self, host: &str, script: &str) -> anyhow::Result<String> {
        trial::sh(&self.lab, host, script)
    }

    /// Returns the lines of JSON that a command of the agent prints.
    fn ask<T: DeserializeOwned>(&self, host: &str, words: &str) -> anyhow::Result<Vec<T>> {
        let lines = self.lab.exec(host, &format!("quorate {words} --json"), COMMAND_LIMIT)?.lines;
        Ok(lines.iter().flat_map(|line| serde_json::from_str(line)).collect())
    }

    fn prepare(&self, archive: &[u8]) -> anyhow::Result<String> {
        for (host, labels) in &self.plan.hosts {
            if host == self.first {
                trial::create_cluster(&self.lab, host, 1, &self.plan.untested_kinds)?;
            } else {
                trial::join(&self.lab, host, self.first, "--no-server", &self.plan.untested_kinds)?;
            }
            trial::label(&self.lab, host, self.first, labels)?;
        }
        trial::must_succeed(trial::unpack_and_run(&self.lab, self.first, archive, "true")?)?;

        let cluster = format!("a cluster of {}", counted(self.plan.hosts.len(), "host"));
        if !self.plan.has_old {
            return Ok(cluster);
        }
        self.deploy("old").map(|_| cluster + " runs the old site")
    }

    fn deploy(&self, site: &str) -> anyhow::Result<String> {
        // The nodes hold no data of value, so no change needs consent.
        self.sh(self.first, &format!("{DEPLOY} --wait 600 --confirm all {site}/"))
    }

    /// Waits until a host has converged, and returns its status.
    fn status(&self, host: &str) -> anyhow::Result<Status> {
        let start = Instant::now();
        loop {
            let status = self.ask(host, "status")?.last().map(Status::from_json);
            if let Some(status) = status.filter(|status| status.converged) {
                return Ok(status);
            }
            ensure!(start.elapsed() < COMMAND_LIMIT, "{host} does not converge");
            std::thread::sleep(Duration::from_millis(250));
        }
    }

    fn converge(&self) -> anyhow::Result<String> {
        self.deploy("site")?;
        let mut counts = Vec::new();
        let mut notes: Vec<String> = self
            .plan
            .unused_roles
            .iter()
            .map(|role| format!("\nno host uses role:{role}"))
            .collect();
        let mut faults = Vec::new();
        for host in self.plan.hosts.keys() {
            let status = self.status(host)?;
            let problems = problems(&status);
            if problems.is_empty() && status.resources.is_empty() {
                faults.push(format!("{host} has no resources; check its name and labels"));
            }
            faults.extend(problems.iter().map(|problem| format!("{host}: {problem}")));

            let resources = status.resources;
            counts.push(format!("{host} {}", counted(resources.len(), "resource")));
            let is_skipped = |id: &&String| {
                let kind = id.split('[').next().unwrap_or_default();
                self.plan.untested_kinds.iter().any(|untested| untested == kind)
            };
            let skipped = resources.iter().map(|resource| &resource.id).filter(is_skipped);
            notes.extend(skipped.map(|id| format!("\n{host}: {id} is not tested")));
        }
        ensure!(faults.is_empty(), "{}", faults.join("\n"));
        Ok(counts.join(", ") + &notes.concat())
    }

    fn again(&self) -> anyhow::Result<String> {
        let mut newest = BTreeMap::new();
        for host in self.plan.hosts.keys() {
            newest.insert(
                host,
                self.ask::<HostEvent>(host, "events")?.last().map_or(0, |event| event.n),
            );
        }
        // The voter stays up for the others, and then restarts itself.
        let others: Vec<&str> = self.plan.hosts.keys().skip(1).map(String::as_str).collect();
        for hosts in
            [others.join(","), self.first.to_owned()].into_iter().filter(|hosts| !hosts.is_empty())
        {
            self.lab.cause(
                &Event::parse(&["restart".to_owned(), hosts]).map_err(anyhow::Error::msg)?,
            )?;
        }
        // A host that collects is well only after the others have published their exports again.
        for host in self.plan.hosts.keys() {
            self.status(host)?;
        }
        let mut faults = std::collections::BTreeSet::new();
        for (host, newest) in newest {
            for problem in problems(&self.status(host)?) {
                faults.insert(format!("{host}, after a restart: {problem}"));
            }
            for HostEvent { kind, action, subject, .. } in
                self.ask(host, &format!("events --after {newest}"))?
            {
                let is_usual = AT_EACH_BOOT.iter().any(|start| subject.starts_with(start));
                if kind == "resource" && action == "changed" && !is_usual {
                    let next = if subject.starts_with("exec[") { "; add a guard" } else { "" };
                    faults.insert(format!(
                        "{host}: {subject} has changed something after a restart{next}"
                    ));
                }
            }
        }
        ensure!(faults.is_empty(), "{}", Vec::from_iter(faults).join("\n"));
        Ok("nothing has changed after a restart".to_owned())
    }

    fn verify(&self) -> anyhow::Result<String> {
        let mut passed = Vec::new();
        for host in self.plan.hosts.keys() {
            let file = self.args.tests.join(format!("{host}.sh"));
            if file.exists() {
                let name = format!("tests/{host}.sh");
                let script = std::fs::read(file).context(name.clone())?;
                self.lab.upload(host, "/root/verify", &script, 0o700)?;
                let command =
                    if script.starts_with(b"#!") { "/root/verify" } else { "sh -e /root/verify" };
                self.sh(host, command).context(name.clone())?;
                passed.push(name);
            }
        }
        Ok(if passed.is_empty() {
            "there is no tests/HOST.sh".to_owned()
        } else {
            passed.join(", ")
        })
    }
}
