//! Runs the hosts and the operator's commands, and hands the journal to the judge.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};

use super::judge::{Judge, Lists};
use super::plan::{Action, EditEpisode, Pace};
use super::site::{Service, Site, parse_entries};
use crate::chaos::collected::Breach;
use crate::chaos::collected::fleet::own_address;
use crate::chaos::collected::player::{CHECK_INTERVAL, RECOVERY_LIMIT};
use crate::chaos::collected::timeline::Layout;
use crate::chaos::programs::Programs;
use crate::processes::agent::Agent;
use crate::processes::free_port;

const CONFIRM: &str = "--confirm=all";
/// The flag for [`Pace::InSteps`].
const STEPS: &str = "--steps=1,2,all";
/// The exit code of a deploy that selects hosts with an older agent.
const EXIT_REFUSED: i32 = 1;
/// The exit code of a deploy that has not reached every host.
const EXIT_NOT_DEPLOYED: i32 = 6;
/// The pause before a command is repeated that an agent was not ready for.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Dropping this value kills the hosts.
pub(super) struct Operator<'a> {
    layout: &'a Layout,
    programs: &'a Programs,
    folder: &'a Path,
    judge: &'a mut Judge,
    agents: BTreeMap<u8, Agent>,
    /// The flag that leads to the only voter, h1.
    seeds: String,
    journal: File,
    /// The start of a line of the journal that is still being written.
    unread: String,
}

impl<'a> Operator<'a> {
    pub(super) fn new(
        layout: &'a Layout,
        programs: &'a Programs,
        folder: &'a Path,
        judge: &'a mut Judge,
    ) -> anyhow::Result<Self> {
        let new_url = || format!("http://{}:{}", own_address(), free_port());
        let client_url = new_url();
        let peer_url = new_url();
        let seeds = format!("--seeds={client_url}");
        let mut agents = BTreeMap::new();
        for host in layout.all() {
            let name = format!("h{host}");
            let mut flags = vec!["--hostname", &name];
            if host == 1 {
                flags.extend(["--client-urls", &client_url, "--server-urls", &peer_url]);
                flags.extend(["--ideal-cluster-size", "1"]);
            } else {
                flags.extend(["--no-server", &seeds]);
            }
            fs::create_dir_all(folder.join(&name))?;
            let agent = Agent::new(layout.agent_of(host, programs), &folder.join(&name), &flags);
            agents.insert(host, agent.with_etcd(&programs.etcd).following_deploys());
        }

        fs::write(folder.join("journal"), "")?;
        let journal = File::open(folder.join("journal"))?;
        Ok(Operator {
            layout,
            programs,
            folder,
            judge,
            agents,
            seeds,
            journal,
            unread: String::new(),
        })
    }

    /// Plays all episodes. Stops after the first action that leaves a service wrong.
    pub(super) fn play(&mut self, episodes: &[EditEpisode]) -> anyhow::Result<()> {
        self.layout.all().into_iter().try_for_each(|host| self.start(host))?;
        self.label(&self.layout.all(), "pool=blue")?;
        if !self.layout.older.is_empty() {
            self.deploy(&Site::default(), Pace::AtOnce, EXIT_REFUSED)?;
            self.layout.older.iter().try_for_each(|host| self.upgrade(*host))?;
        }
        self.deploy(&Site::default(), Pace::AtOnce, 0)?;

        for action in episodes.iter().flat_map(|episode| &episode.actions) {
            if !self.settle()? {
                return Ok(());
            }
            self.append("journal", &action.to_string())?;
            self.judge.begin(action);
            self.act(action)?;
        }
        self.settle().map(drop)
    }

    fn act(&mut self, action: &Action) -> anyhow::Result<()> {
        let site = self.judge.intent.site.clone();
        match action {
            Action::Deploy(_, pace) => self.deploy(&site, *pace, 0)?,
            Action::FailRollout(host) => {
                let release = self.judge.intent.last_release;
                fs::write(self.agent(*host).path(&format!("broken-{release}")), "")?;
                self.deploy(&Site { release, ..site }, Pace::InSteps, EXIT_NOT_DEPLOYED)?;
            }
            Action::RollBack(pace) => self.roll_out("rollback", *pace, 0)?,
            Action::Mislabel(hosts) => self.label(hosts, "pool=bleu")?,
            Action::CorrectLabels => self.label(&self.layout.all(), "pool=blue")?,
            Action::Accept(host) => {
                let prefix = format!("--prefix={}", self.agent(*host).path("state").display());
                for service in Service::GUARDED {
                    self.insist(&["collect", "accept", &site.rule_name(service), &prefix])?;
                }
            }
            Action::Kill(host) => self.agent(*host).kill(),
            Action::Start(host) => self.start(*host)?,
        }
        Ok(())
    }

    fn agent(&mut self, host: u8) -> &mut Agent {
        self.agents.get_mut(&host).expect("a plan names only the hosts of its layout")
    }

    /// Starts an agent, and waits until it answers through the store.
    fn start(&mut self, host: u8) -> anyhow::Result<()> {
        self.agent(host).start()?;
        self.insist(&["events", "--on", &format!("h{host}"), &self.seeds])
    }

    /// Replaces an older agent with the agent under test, on the same state directory.
    fn upgrade(&mut self, host: u8) -> anyhow::Result<()> {
        let program = &self.programs.agent;
        self.agent(host).stop()?;
        self.agent(host).replace_program(program);
        self.start(host)
    }

    fn label(&self, hosts: &[u8], label: &str) -> anyhow::Result<()> {
        let names: Vec<String> = hosts.iter().map(|host| format!("h{host}")).collect();
        let mut words = vec!["host", "label"];
        words.extend(names.iter().map(String::as_str));
        words.extend([label, CONFIRM, &self.seeds]);
        self.insist(&words)
    }

    fn deploy(&mut self, site: &Site, pace: Pace, wanted_code: i32) -> anyhow::Result<()> {
        let text = site.text(self.layout.hosts, &self.folder.to_string_lossy());
        fs::create_dir_all(self.folder.join("site"))?;
        fs::write(self.folder.join("site/site.yaml"), text)?;
        self.roll_out("site/", pace, wanted_code)
    }

    fn roll_out(&mut self, subject: &str, pace: Pace, wanted_code: i32) -> anyhow::Result<()> {
        let wait = format!("--wait={}", RECOVERY_LIMIT.as_secs());
        let mut words = vec!["deploy", subject, &wait, CONFIRM, &self.seeds];
        if pace == Pace::InSteps {
            words.push(STEPS);
        }
        let status = self.run(&words)?.status;
        if status.code() != Some(wanted_code) {
            let detail = format!("the command has ended with {status} instead of {wanted_code}");
            self.judge.report(Breach::WrongExitCode, &detail);
        }
        Ok(())
    }

    /// Repeats a command until it succeeds.
    fn insist(&self, words: &[&str]) -> anyhow::Result<()> {
        let start = Instant::now();
        while !self.run(words)?.status.success() {
            ensure!(
                start.elapsed() < RECOVERY_LIMIT,
                "`quorate {}` keeps failing",
                words.join(" ")
            );
            std::thread::sleep(RETRY_INTERVAL);
        }
        Ok(())
    }

    /// Runs a command of the agent under test, and keeps its output in the file `commands`.
    fn run(&self, words: &[&str]) -> anyhow::Result<Output> {
        let mut command = Command::new(&self.programs.agent);
        // Without git on its path, a deploy ignores the checkout around the target directory.
        command.env_clear().env("HOME", self.folder).env("PATH", self.folder);
        let output =
            command.current_dir(self.folder).args(words).output().context("cannot run quorate")?;
        lab::wait_if_ending();

        let stderr = String::from_utf8_lossy(&output.stderr);
        let stdout = String::from_utf8_lossy(&output.stdout);
        self.append(
            "commands",
            &format!("{}\n{stderr}{stdout}{}", words.join(" "), output.status),
        )?;
        Ok(output)
    }

    /// Adds a comment to a file. The time of day leads to the matching lines in the logs.
    fn append(&self, name: &str, text: &str) -> std::io::Result<()> {
        let time = humantime::format_rfc3339_millis(SystemTime::now());
        let mut file = File::options().append(true).create(true).open(self.folder.join(name))?;
        file.write_all(format!("# {time} {text}\n").as_bytes())
    }

    /// Waits until all services are right, and reports those that are not in time.
    fn settle(&mut self) -> anyhow::Result<bool> {
        let start = Instant::now();
        loop {
            lab::wait_if_ending();
            for (host, agent) in &mut self.agents {
                ensure!(!agent.has_just_exited(), "the agent of h{host} has exited");
            }
            self.journal.read_to_string(&mut self.unread)?;
            let end = self.unread.rfind('\n').map_or(0, |at| at + 1);
            self.unread.drain(..end).as_str().lines().for_each(|line| self.judge.read_line(line));

            let shortfalls = self.judge.shortfalls(&self.files());
            if shortfalls.is_empty() || start.elapsed() >= RECOVERY_LIMIT {
                shortfalls.iter().for_each(|(breach, detail)| self.judge.report(*breach, detail));
                return Ok(shortfalls.is_empty());
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
    }

    fn files(&self) -> Lists {
        let mut lists = Lists::new();
        for (host, agent) in &self.agents {
            for service in Service::ALL {
                // A file can vanish at any moment, and then counts as missing.
                let files =
                    fs::read_dir(agent.path(service.name())).into_iter().flatten().flatten();
                let text: String = files.flat_map(|file| fs::read_to_string(file.path())).collect();
                lists.insert((*host, service), parse_entries(&text).unwrap_or_default());
            }
        }
        lists
    }
}

impl Drop for Operator<'_> {
    fn drop(&mut self) {
        self.agents.values_mut().for_each(Agent::kill);
    }
}
