//! `cargo xtask bench growth`: runs the commands on a small site, and on one that is ten times as
//! large. It fails if a cost grows faster than the site.
//!
//! A cost is the processor time of the command and of the agent, without that of etcd.

mod services;
mod sites;

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::ensure;

use self::sites::{NEW_VALUE, OLD_VALUE, SiteText, Things};
use super::table::{ms, number};
use super::{Args, Rows, timed};
use crate::processes::agent::{Agent, PATIENCE};
use crate::processes::usage::Usage;
use crate::processes::{free_port, until};

const FACTOR: usize = 10;
const RATIO_MAX: f64 = 12.0;
/// A command that changes nothing runs this often. Its lowest cost counts.
const REPEATS: usize = 3;
/// An agent that does next to nothing for this long has finished its work.
const QUIET: Duration = Duration::from_millis(100);

/// Each cost, with its name and unit.
type Costs = Vec<(&'static str, f64)>;
type Measure = fn(&Bench<'_>, usize) -> anyhow::Result<Costs>;

/// Each row with its small size.
const ROWS: &Rows<(usize, Measure)> = &[
    ("files", true, (500, |bench, n| bench.commands(sites::files, n))),
    ("lines", true, (100, |bench, n| bench.commands(sites::lines, n))),
    ("regexp", true, (100, |bench, n| bench.commands(sites::lines_with_regexp, n))),
    ("settings", true, (100, |bench, n| bench.commands(sites::settings, n))),
    ("keys", true, (50, |bench, n| bench.commands(sites::keys, n))),
    ("outputs", true, (100, |bench, n| bench.commands(sites::outputs, n))),
    ("roles", true, (100, |bench, n| bench.commands(sites::roles, n))),
    ("variables", true, (200, |bench, n| bench.commands(sites::variables, n))),
    ("exports", true, (300, |bench, n| bench.commands(sites::exports, n))),
    ("groupby", true, (300, |bench, n| bench.commands(sites::grouped_exports, n))),
    ("rules", true, (10, |bench, n| bench.commands(sites::rules, n))),
    ("services", true, (5, services::release)),
    ("explain-memory", true, (300, |bench, n| bench.explain_memory(n))),
    ("export-memory", true, (200, |bench, n| bench.export_memory(n))),
    ("cfengine", true, (100, |bench, n| bench.beside_cfengine(n))),
];

/// One measurement, in a folder of its own.
struct Bench<'a> {
    program: &'a Path,
    folder: &'a Path,
    is_quick: bool,
}

/// Measures the chosen rows, and prints the table.
pub(super) fn run(program: &Path, args: &Args) -> anyhow::Result<()> {
    let all = super::folder()?;
    let heading = ["row", "sizes", "work", "small", "large", "ratio"];
    let mut table = vec![heading.map(str::to_owned).to_vec()];
    let mut too_steep = Vec::new();
    for (row, (n, measure)) in super::chosen(ROWS, &args.rows)? {
        let costs = |n| {
            let folder = &all.path().join(format!("{row}{n}"));
            measure(&Bench { program, folder, is_quick: args.engine.quick }, n)
        };
        for ((work, small), (_, large)) in costs(n)?.into_iter().zip(costs(FACTOR * n)?) {
            let ratio = large / small;
            let sizes = format!("{n}, {}", FACTOR * n);
            let cells = [row, &sizes, work, &number(small), &number(large), &format!("{ratio:.1}")];
            table.push(cells.map(str::to_owned).to_vec());
            if ratio > RATIO_MAX {
                too_steep.push(format!("{row} ({work})"));
            }
        }
        eprintln!("measured {row}");
    }
    for line in lab::ui::table(&table) {
        println!("{line}");
    }
    ensure!(too_steep.is_empty(), "the ratio is over {RATIO_MAX} for {}", too_steep.join(", "));
    Ok(())
}

impl Bench<'_> {
    /// Runs quorate in the folder, and returns its processor time. `SITE` and `STATE` stand for
    /// the two directories.
    fn cost(&self, words: &str) -> anyhow::Result<Duration> {
        let mut command = vec![OsString::from(self.program)];
        command.extend(words.split(' ').map(|word| match word {
            "SITE" | "STATE" => self.folder.join(word.to_lowercase()).into(),
            word => OsString::from(word),
        }));
        Ok(timed::timed(&command, &self.folder.join("command.log"))?.cpu)
    }

    /// Like [`Bench::cost`], with all that the agent does because of the command.
    fn cost_with(&self, agent: &Agent, words: &str) -> anyhow::Result<Duration> {
        let before = agent.processor_time()?;
        let own = self.cost(words)?;
        Ok(own + (at_rest(agent)? - before))
    }

    fn commands(&self, site: SiteText, n: usize) -> anyhow::Result<Costs> {
        let once = Bench { folder: &self.folder.join("once"), ..*self };
        let mut costs = once.local_commands(site, n)?;
        if !self.is_quick {
            costs.extend(self.cluster_commands(site, n)?);
        }
        Ok(costs)
    }

    /// The commands that need no running agent.
    fn local_commands(&self, site: SiteText, n: usize) -> anyhow::Result<Costs> {
        const APPLY: &str = "apply --local --alone --hostname h1 --confirm all --prefix STATE SITE";
        let apply = || self.cost(APPLY);
        let apply_site = |things| self.cost_of_site(site, things, apply);

        let mut costs = vec![("first apply, ms", apply_site(Things::new(n))?)];
        if !self.is_quick {
            costs.push(("check, ms", lowest(|| self.cost("check SITE"))?));
            costs.push(("apply with nothing to do, ms", lowest(apply)?));
        }
        costs.push(("apply that changes all, ms", apply_site(all_edited(n))?));
        if !self.is_quick {
            costs.push(("apply that removes 90 %, ms", apply_site(all_edited(n / 10))?));
        }
        Ok(costs)
    }

    fn cluster_commands(&self, site: SiteText, n: usize) -> anyhow::Result<Costs> {
        let [client, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
        let flags = ["--hostname", "h1", "--client-urls", &client, "--server-urls", &peer];
        fs::create_dir_all(self.folder)?;
        let agent = Agent::new(self.program, self.folder, &flags);
        let mut agent = agent.with_etcd(&super::etcd()?).following_deploys();
        start(&mut agent)?;
        let deploy = || self.cost_with(&agent, "deploy SITE --confirm all --prefix STATE");
        let mut costs =
            vec![("first deploy, ms", self.cost_of_site(site, Things::new(n), deploy)?)];

        let one_edited = Things { count: n, edited: 1 };
        sites::write(self.folder, &site(one_edited))?;
        for (work, words) in [
            ("plan of one change, ms", "plan SITE --prefix STATE"),
            ("status, ms", "status --prefix STATE"),
            ("collect explain, ms", "collect explain --prefix STATE"),
        ] {
            costs.push((work, lowest(|| self.cost_with(&agent, words))?));
        }
        for (work, things) in [
            ("deploy of one change, ms", one_edited),
            ("deploy that changes all, ms", all_edited(n)),
            ("deploy that removes 90 %, ms", all_edited(n / 10)),
        ] {
            costs.push((work, self.cost_of_site(site, things, deploy)?));
        }
        agent.stop()?;
        Ok(costs)
    }

    /// Writes a site, and measures the command that applies it. Fails unless the host then has
    /// exactly the values of the site, because a held undo or a failed template would be cheap.
    fn cost_of_site(
        &self,
        site: SiteText,
        things: Things,
        apply: impl Fn() -> anyhow::Result<Duration>,
    ) -> anyhow::Result<f64> {
        let text = site(things);
        sites::write(self.folder, &text)?;
        let cost = apply()?;

        let mut applied = String::new();
        for file in fs::read_dir(self.folder.join("target"))? {
            applied += &fs::read_to_string(file?.path())?;
        }
        for value in [OLD_VALUE, NEW_VALUE] {
            let [wanted, found] = [&text, &applied].map(|text| text.matches(value).count());
            let folder = self.folder.display();
            ensure!(found == wanted, "{folder} has `{value}` {found} times instead of {wanted}");
        }
        Ok(ms(cost))
    }

    /// The peak of a standalone agent in MiB, without the pages of its program.
    fn peak(&self, site: &str, command: Option<&str>) -> anyhow::Result<f64> {
        sites::write(self.folder, site)?;
        let mut agent = Agent::new(self.program, self.folder, &["--hostname", "h1"]);
        agent.graph(&fs::read_to_string(self.folder.join("site/site.yaml"))?)?;
        start(&mut agent)?;
        if let Some(words) = command {
            self.cost(words)?;
        }
        let usage = Usage::of(agent.process()?.id())?;
        agent.stop()?;
        Ok(usage.peak_kib.saturating_sub(usage.mapped_kib) as f64 / 1024.0)
    }

    /// The rules grow with the exports.
    fn explain_memory(&self, n: usize) -> anyhow::Result<Costs> {
        let site = sites::exports_and_rules(Things::new(n), n / 30);
        Ok(vec![("peak, MiB", self.peak(&site, Some("collect explain --prefix STATE"))?)])
    }

    fn export_memory(&self, n: usize) -> anyhow::Result<Costs> {
        let peak = self.peak(&sites::large_exports(n), None)?;
        let data = (n * sites::EXPORT_BYTES) as f64 / f64::from(1 << 20);
        Ok(vec![("peak, MiB", peak), ("peak, times the data", peak / data)])
    }

    /// Compares two runs of each tool. The second has nothing to do.
    fn beside_cfengine(&self, n: usize) -> anyhow::Result<Costs> {
        let Ok(cfengine) = which::which("cf-agent") else {
            eprintln!("skipped CFEngine, because `cf-agent` (Debian: cfengine3) is not in PATH");
            return Ok(Vec::new());
        };
        sites::write(self.folder, &sites::lines(Things::new(n)))?;
        let (policy, file) = (self.folder.join("main.cf"), self.folder.join("lines"));
        fs::write(&policy, sites::lines_for_cfengine(Things::new(n), &file))?;
        // cf-agent rejects policies that other users can write.
        fs::set_permissions(&policy, Permissions::from_mode(0o600))?;
        let theirs = [cfengine.into(), "-K".into(), "-f".into(), policy.into()];

        let mut costs = Vec::new();
        for work in ["first apply, share of CFEngine's", "nothing to do, share of CFEngine's"] {
            let ours = self.cost("apply --local --hostname h1 --prefix STATE SITE")?;
            let peer = timed::timed(&theirs, &self.folder.join("cfengine.log"))?.cpu;
            for file in [&file, &self.folder.join("target/f")] {
                let count = fs::read_to_string(file)?.lines().count();
                ensure!(count == n, "{} has {count} of {n} lines", file.display());
            }
            costs.push((work, ms(ours) / ms(peer)));
        }
        Ok(costs)
    }
}

fn all_edited(count: usize) -> Things {
    Things { count, edited: count }
}

fn start(agent: &mut Agent) -> anyhow::Result<()> {
    agent.start()?;
    agent.until("convergence", |status| status["converged"] == true)?;
    at_rest(agent).map(drop)
}

/// Waits until the agent is idle, and returns its processor time so far.
fn at_rest(agent: &Agent) -> anyhow::Result<Duration> {
    until("an idle agent", Instant::now(), PATIENCE, || {
        let before = agent.processor_time().unwrap_or_default();
        sleep(QUIET);
        agent.processor_time().unwrap_or_default() < before + QUIET / 50
    })?;
    agent.processor_time()
}

fn lowest(cost: impl Fn() -> anyhow::Result<Duration>) -> anyhow::Result<f64> {
    (0..REPEATS).try_fold(f64::MAX, |lowest, _| Ok(lowest.min(ms(cost()?))))
}
