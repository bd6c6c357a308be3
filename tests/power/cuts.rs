//! Cuts the power at seeded moments of changes, undos and refreshes. The next agent gets the same
//! site, the earlier one or a new one, and must finish the work.
//!
//! `QUORATE_SEED` chooses other histories. The moment of a cut also depends on the threads.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};

use inotify::{Inotify, WatchMask};
use support::{Agent, PROGRAM, Said, Site, scaled};

use super::disk::Disk;
use super::model::{Files, IN_TREE, PARTS, Part, Plan, originals};
use super::put;

const VERSIONS: u64 = 3;

/// A host whose state is on the first disk, and whose managed files are on the last.
struct Host {
    disks: Vec<Disk>,
    site: Site,
    random: DefaultHasher,
    /// The history so far, for the message of a failure.
    story: String,
}

impl Host {
    fn new(kind: &'static str, seed: u64) -> Option<Host> {
        let site = Site::new();
        let mut disks = vec![Disk::new(&site, "state", kind)?];
        if seed % 2 == 1 {
            disks.push(Disk::new(&site, "root", kind)?);
        } else {
            put(&site, "state/root/other", "");
            std::os::unix::fs::symlink("state/root", site.path("root")).expect("a link");
        }
        for (path, content) in originals() {
            put(&site, &format!("root/etc/{path}"), &content);
        }
        for (version, name) in (0..VERSIONS).flat_map(|it| IN_TREE.map(|name| (it, name))) {
            put(&site, &format!("v{version}/{name}"), &format!("v{version}\n"));
        }
        let mut random = DefaultHasher::new();
        (kind, seed).hash(&mut random);
        Some(Host { disks, site, random, story: format!("{kind}, QUORATE_SEED={seed}\n") })
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random.write_u8(0);
        self.random.finish() % limit
    }

    /// Changes, adds or drops about half of the parts. The undo of many files would be held.
    fn vary(&mut self, plan: &Plan) -> Plan {
        let mut next = plan.clone();
        for part in PARTS {
            match self.below(6) {
                0 => next.0.remove(&part),
                1 | 2 => next.0.insert(part, self.below(VERSIONS)),
                _ => None,
            };
        }
        next.0.entry(Part::Many).or_default();
        next
    }

    fn start(&self, plan: &Plan) -> Agent {
        self.site.write("site.yaml", &plan.text("DIR/root/etc"));
        let mut command = PROGRAM.command();
        command.args(["apply", "--local", "--confirm", "all", "--prefix"]);
        command.args(["state/quorate", "site.yaml"].map(|name| self.site.path(name)));
        self.site.spawn(command)
    }

    fn files(&self) -> Files {
        let mut tree = support::tree(&self.site.path("root/etc"));
        tree.retain(|path, _| !self.site.path("root/etc").join(path).is_dir());
        tree.into_iter().map(|(path, (_, content))| (path, content)).collect()
    }

    /// Runs the agent until it has touched the disks so many times, or has ended.
    fn cut(&mut self, plan: &Plan) {
        let mut inotify = Inotify::init().expect("an inotify instance");
        let mask = WatchMask::CREATE | WatchMask::MODIFY | WatchMask::MOVED_TO | WatchMask::DELETE;
        for folder in ["root", "root/etc", "root/etc/tree", "state/quorate/undo"] {
            drop(inotify.watches().add(self.site.path(folder), mask));
        }
        let limit = [10, 40, 250][usize::try_from(self.below(3)).expect("an index")];
        let mut left = self.below(limit) + 1;
        self.story += &format!("cut after {left} events of {plan:?}\n");

        let mut agent = self.start(plan);
        let mut buffer = [0; 4096];
        while left > 0 && !agent.is_gone() {
            std::thread::yield_now();
            let events = inotify.read_events(&mut buffer).into_iter().flatten();
            left = left.saturating_sub(events.count() as u64);
        }
        agent.kill();
        for at in 0..self.disks.len() {
            if self.below(2) == 0 {
                self.disks[at].commit_journal();
            }
        }
        self.disks.iter().for_each(Disk::lose_power);
        self.story += &agent.log();
    }

    /// Lets the agent finish, and returns its log.
    fn finish(&mut self, plan: &Plan) -> String {
        let mut agent = self.start(plan);
        let code = agent.exit_code();
        self.story += &format!("then {plan:?}\n{}", agent.log());
        assert_eq!(code, 0, "{}", self.story);
        let (files, wanted) = (self.files(), plan.files());
        for path in files.keys().chain(wanted.keys()) {
            assert_eq!(files.get(path), wanted.get(path), "{path} is wrong: {}", self.story);
        }
        let state = support::tree(&self.site.path("state/quorate"));
        let left = state.keys().find(|path| path.contains(".quorate-"));
        assert_eq!(left, None, "a temporary file is left: {}", self.story);
        agent.log()
    }

    fn drop_all(&self) {
        self.site.write("site.yaml", &Plan::default().text("DIR/root/etc"));
        let state = self.site.path("state/quorate");
        let mut command = PROGRAM.command();
        command.args(["run", "--prefix"]).arg(&state).arg("yaml").arg(self.site.path("site.yaml"));
        let agent = Agent::spawn(command, state.clone(), self.site.path("log"));
        agent.until(|status| status.converged);
        Said::run(PROGRAM.command().args(["undo", "--apply", "--prefix"]).arg(state)).exits(0);
    }

    /// One change with a cut, and the next start. Returns the site of that start.
    fn round(&mut self, old: &Plan) -> Plan {
        put(&self.site, "root/compiled", &old.files()["aliases"]);
        put(&self.site, "runs", "");
        self.disks.iter().for_each(Disk::sync);
        let new = self.vary(old);
        self.cut(&new);

        // The boot reads these before the agent runs.
        let (now, after) = (self.files(), new.files());
        for (path, before) in old.files() {
            // An old line goes before its successor comes.
            let between = [after.get(&path).cloned(), originals().remove(&path)];
            let is_whole = now.get(&path) == Some(&before)
                || between.contains(&now.get(&path).cloned())
                || (path == "sudo" && now[&path].is_empty());
            assert!(is_whole, "{path} has {:?}: {}", now.get(&path), self.story);
        }
        let password = self.site.read("root/password").unwrap_or_default();
        let begun = self.site.read("runs").expect("the runs");

        let mut next = match self.below(4) {
            0 => old.clone(),
            1 => self.vary(&new),
            _ => new.clone(),
        };
        // A refresh belongs to its edge, so its sender stays.
        next.0.remove(&Part::Aliases);
        next.0.extend(new.0.get_key_value(&Part::Aliases));
        next.0.entry(Part::Many).or_default();
        let log = self.finish(&next);
        let is_compiled = self.site.read("root/compiled") == self.site.read("root/etc/aliases");
        let is_reported = log.contains("exec[compile]: its refresh was interrupted");
        assert!(is_compiled || is_reported, "a refresh is lost: {}", self.story);
        let is_repeated = !begun.is_empty() && self.site.read("runs").expect("the runs") != begun;
        assert!(!is_repeated, "a refresh has run twice: {}", self.story);
        let is_kept = password.is_empty() || self.site.read("root/password") == Some(password);
        assert!(is_kept, "the password is lost: {}", self.story);
        next
    }
}

fn cut_at_seeded_moments(kind: &'static str) {
    let first: u64 = std::env::var("QUORATE_SEED")
        .map_or(1 + dice::seed_offset(), |seed| seed.parse().expect("a number"));
    let (hosts, rounds) = scaled((2, 4), (20, 10));
    for seed in first..first + hosts {
        let Some(mut host) = Host::new(kind, seed) else { return };
        let mut plan = Plan::default();
        for _ in 0..rounds {
            plan = host.round(&plan);
        }
        host.drop_all();
        host.finish(&Plan::default());
        let originals = fs::read_dir(host.site.path("state/quorate/undo/content"));
        assert_eq!(originals.expect("the originals").count(), 0, "{}", host.story);
    }
    println!("{} cuts on {kind}", hosts * rounds);
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs root"]
fn no_cut_on_ext4_loses_anything() {
    cut_at_seeded_moments("ext4");
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs root"]
fn no_cut_on_xfs_loses_anything() {
    cut_at_seeded_moments("xfs");
}
