//! A cluster of many agents on one machine: three voters, and clients.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::{Bench, FAILED, TRY};
use crate::processes::hosts::{Host, Programs};
use crate::processes::until;

/// How many of the agents vote.
pub(super) const VOTERS: usize = 3;
/// The time between the starts of two agents.
const APART: Duration = Duration::from_millis(20);
/// Time limit for anything that all agents must do.
const PATIENCE: Duration = Duration::from_secs(180);
/// The pause between two looks at all hosts, which take processor time from them.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The cluster is at rest if nobody has written for this time. Agents put off a report for 1 s.
const REST: Duration = Duration::from_secs(2);
/// The key prefixes of the claims to host names, and of the reports of convergence.
const CLAIMS: &str = "/quorate/1/host/";
const REPORTS: &str = "/quorate/1/conv/";

/// The kernel file that holds the maximum number of inotify instances per user. Each agent uses one
/// instance.
const INSTANCES: &str = "/proc/sys/fs/inotify/max_user_instances";
/// How many agents share one user ID. The benchmark uses several user IDs if a single user would
/// exceed the inotify limit.
const OF_A_USER: usize = 100;
/// The first user ID to use if the agents run as several users. Most systems have no account with
/// this ID.
const FIRST_USER: u32 = 61_000;

/// Each host writes the number of the deploy into a file, and exports it. Only h1 collects.
const SITE: &str = "\
language: 3
graph: crowd
resources:
  file:
  - {name: /proc/self/cwd/version, content: 'VERSION'}
  - {name: '@@FOLDER/collected/{{ me.host }}', content: 'VERSION'}
collect:
- {rule: all, hosts: [h1], kind: file, within: 'FOLDER/collected/', gone: remove, allow: [remove]}
";

/// Whether the agents must run as several users to stay within the inotify limit. Fails if several
/// users are needed but this process does not run as root.
fn several_users(agents: usize) -> anyhow::Result<bool> {
    let most: usize = fs::read_to_string(INSTANCES)?.trim().parse()?;
    // Leave some inotify instances for other programs of this user.
    let enough = agents + OF_A_USER / 4 <= most;
    ensure!(
        enough || nix::unistd::geteuid().is_root(),
        "the limit of {most} inotify instances per user is too low for {agents} agents; run this \
         as root, or raise the limit: sysctl fs.inotify.max_user_instances={}",
        agents * 2
    );
    Ok(!enough)
}

/// Gives half of the allowed processors to the voters, and the others to the clients. Otherwise,
/// hundreds of busy clients leave etcd no time for its heartbeats.
fn divide_processors(hosts: &mut [Host]) -> anyhow::Result<()> {
    let status = fs::read_to_string("/proc/self/status")?;
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let mut allowed = Vec::new();
    for range in list.context("cannot find the allowed processors")?.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        allowed.extend((first.parse::<u32>()?..=last.parse()?).map(|it| it.to_string()));
    }
    ensure!(allowed.len() > 1, "this row needs at least 2 processors");
    let (of_voters, of_clients) = allowed.split_at(allowed.len() / 2);
    for (number, host) in hosts.iter_mut().enumerate() {
        host.processors = Some(if number < VOTERS { of_voters } else { of_clients }.join(","));
    }
    Ok(())
}

/// Waits for a condition that is costly to check. Returns the time since `start`.
pub(super) fn wait_for(
    what: &str,
    start: Instant,
    mut holds: impl FnMut() -> bool,
) -> anyhow::Result<Duration> {
    until(what, start, PATIENCE, || {
        std::thread::sleep(LOOK_EVERY);
        holds()
    })
}

pub(super) struct Crowd<'a> {
    /// The voters come first.
    pub(super) hosts: Vec<Host>,
    programs: &'a Programs,
    folder: PathBuf,
    has_several_users: bool,
}

impl<'a> Crowd<'a> {
    /// Prepares this number of hosts, and starts only the voters.
    pub(super) fn of_voters(bench: &'a Bench, count: usize) -> anyhow::Result<Self> {
        let (programs, folder) = (&bench.programs, bench.fresh()?);
        let mut hosts = Host::set(count, &folder)?;
        divide_processors(&mut hosts)?;
        for folder in folder.ancestors().take(2) {
            fs::set_permissions(folder, Permissions::from_mode(0o711))?;
        }
        fs::create_dir(folder.join("site"))?;
        fs::create_dir(folder.join("collected"))?;
        let mut crowd = Crowd { hosts, programs, folder, has_several_users: several_users(count)? };
        (0..VOTERS).try_for_each(|number| crowd.start(number))?;
        let seed = crowd.hosts[0].member();
        until("formation", Instant::now(), FAILED, || seed.voters() == VOTERS && seed.serves(TRY))?;
        Ok(crowd)
    }

    /// Starts the agent of the host with this index.
    pub(super) fn start(&mut self, number: usize) -> anyhow::Result<()> {
        let seed = self.hosts[0].url(self.programs);
        let user = self.has_several_users.then(|| FIRST_USER + (number / OF_A_USER) as u32);
        match number {
            0 => self.hosts[0].agent(self.programs, VOTERS, &[]),
            1..VOTERS => self.hosts[number].agent(self.programs, VOTERS, &[seed]),
            _ => self.hosts[number].client(self.programs, &seed, user),
        }
    }

    /// Starts all clients, and returns the time until all have claimed their host names.
    pub(super) fn join(&mut self) -> anyhow::Result<Duration> {
        let start = Instant::now();
        for number in VOTERS..self.hosts.len() {
            self.start(number)?;
            std::thread::sleep(APART);
        }
        wait_for("all claims", start, || self.has_all_claims())
    }

    /// How many agents hold their host names.
    fn claims(&self) -> anyhow::Result<usize> {
        self.hosts[0].member().count(CLAIMS, FAILED)
    }

    pub(super) fn has_all_claims(&self) -> bool {
        self.claims().is_ok_and(|count| count == self.hosts.len())
    }

    /// The store's revision, which increases with every write.
    fn revision(&self) -> anyhow::Result<u64> {
        self.hosts[0].member().revision(FAILED)
    }

    /// Waits until all hosts have reported their state, and nobody writes any more.
    pub(super) fn wait_for_rest(&self) -> anyhow::Result<()> {
        let (member, mut last) = (self.hosts[0].member(), (0, Instant::now()));
        let rests = || {
            let Ok(revision) = self.revision() else { return false };
            if revision != last.0 {
                last = (revision, Instant::now());
            }
            let all_report = || member.count(REPORTS, FAILED).is_ok_and(|n| n == self.hosts.len());
            last.1.elapsed() >= REST && all_report() && self.has_all_claims()
        };
        wait_for("a cluster at rest", Instant::now(), rests).map(drop)
    }

    /// Stores a deploy with this number, and does not wait for the hosts.
    pub(super) fn store(&self, version: u32) -> anyhow::Result<()> {
        let text = SITE.replace("VERSION", &version.to_string());
        let site = self.folder.join("site");
        fs::write(site.join("site.yaml"), text.replace("FOLDER", &self.folder.to_string_lossy()))?;
        self.hosts[0].store(self.programs, &site)
    }

    /// The files that h1 has collected, without its temporary files.
    pub(super) fn collected(&self) -> Vec<PathBuf> {
        let file = |number| self.folder.join(format!("collected/h{number}"));
        (1..=self.hosts.len()).map(file).filter(|file| file.exists()).collect()
    }

    /// Whether all hosts have applied this deploy, and h1 has collected that from each of them.
    pub(super) fn has_applied(&self, version: u32) -> bool {
        let is_new =
            |file: &PathBuf| fs::read_to_string(file).is_ok_and(|it| it == version.to_string());
        let collected = self.collected();
        collected.len() == self.hosts.len()
            && collected.iter().all(is_new)
            && self.hosts.iter().all(|host| is_new(&host.path("version")))
    }

    /// The sum of each of these metrics over all voters. A name may include its first labels.
    pub(super) fn metrics<const N: usize>(&self, names: [&str; N]) -> anyhow::Result<[f64; N]> {
        let mut sums = [0.0; N];
        for voter in &self.hosts[..VOTERS] {
            let text = voter.etcd_metrics(FAILED)?;
            for (sum, name) in sums.iter_mut().zip(names) {
                let lines = text.lines().filter(|line| line.starts_with(name));
                *sum +=
                    lines.filter_map(|it| it.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>();
            }
        }
        Ok(sums)
    }
}
