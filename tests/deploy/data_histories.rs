//! Draws histories of a database that an `exec` creates: edits, outdated copies of the site, a host
//! that misses deploys, rollbacks over several deploys, and restores of the store. No row may be
//! lost unless a step has given consent for that host.
//!
//! `QUORATE_SEED` chooses other histories.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::PathBuf;

use support::{Said, StatusExt, wait_for};

use crate::deploy::cluster::Cluster;
use crate::deploy::losing::Etcd;
use crate::deploy::sites::site;

/// One spelling of the `exec`. Each number chooses a text.
#[derive(Clone, Copy, Debug, Default)]
struct Database {
    name: usize,
    cmd: usize,
    undocmd: usize,
    guard: usize,
}

impl Database {
    fn resources(self) -> String {
        let Database { name, cmd, undocmd, guard } = self;
        let guard = ["ifcmd: 'test ! -e HOME/db'", "creates: 'HOME/db'"][guard % 2];
        format!(
            "resources: {{exec: [{{name: db{name}, cmd: 'env V={cmd} mkdir -p HOME/db', {guard}, \
             undocmd: 'env V={undocmd} rm -rf HOME/db'}}]}}"
        )
    }
}

/// The steps of one round, which a history takes in random order. Two rounds include a restore.
const ROUND: [fn(&mut History); 10] = [
    History::back_up_or_restore,
    |history| history.switch("h2"),
    |history| history.switch("h2"),
    History::deploy_outdated_copy,
    History::deploy_outdated_copy,
    History::roll_back,
    History::roll_back,
    History::edit,
    History::edit,
    History::edit,
];

struct History {
    cluster: Cluster,
    store: Etcd,
    seed: u64,
    draws: u64,
    steps: Vec<String>,
    /// Every version of the site. `None` is from before the database.
    copies: Vec<Option<Database>>,
    /// The deploys since the last restore that were not rolled back.
    active: Vec<u64>,
    highest: u64,
    backup: Option<PathBuf>,
    hosts_with_rows: BTreeSet<String>,
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("QUORATE_SEED={} has these steps:\n  {}", self.seed, self.steps.join("\n  "));
        }
    }
}

impl History {
    fn start(seed: u64) -> History {
        let cluster = Cluster::of(&["h1", "h2"]);
        let first = &cluster.hosts[0];

        let mut history = History {
            store: Etcd::start(first.folder(), first.client),
            cluster,
            seed,
            draws: 0,
            steps: Vec::new(),
            copies: Vec::new(),
            active: Vec::new(),
            highest: 0,
            backup: None,
            hosts_with_rows: BTreeSet::new(),
        };
        history.switch("h1");
        history.switch("h2");
        history.cluster.all_converge();
        history.deploy(None);
        history.deploy(Some(Database::default()));
        history.judge();
        assert_eq!(history.hosts_with_rows.len(), 2, "both hosts must have rows to lose");
        history
    }

    /// Shows that the rows are at risk, so that a history can fail: only the missing consent keeps
    /// a site without the database from deleting them.
    fn drop_database(&mut self) {
        site(&self.cluster, "");
        let refusal = self.cluster.ask(&["site", "--json"]).json();
        let code = refusal["allow_undocmd"].as_str().expect("the deploy asks for consent");
        self.judge();

        self.cluster.ask(&["site", "--confirm", code]).exits(0);
        for host in &self.hosts_with_rows {
            let rows = self.cluster.path(host, "db/rows");
            wait_for("the undo of the database", || (!rows.exists()).then_some(()));
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.draws += 1;
        let random = BuildHasherDefault::<DefaultHasher>::new().hash_one((self.seed, self.draws));
        usize::try_from(random % limit as u64).expect("a small number")
    }

    /// Starts the agent of a host, or kills it.
    fn switch(&mut self, host: &str) {
        if self.cluster.agents.contains_key(host) {
            self.steps.push(format!("kill {host}"));
            return self.cluster.kill(host);
        }
        self.steps.push(format!("start {host}"));
        let agent = self.cluster.host(host).client(&[&self.cluster.hosts[0]], &["empty"]);
        self.cluster.agents.insert(host.to_owned(), agent);
    }

    /// Runs a deploy or a rollback, and sometimes consents. Returns the hosts' new deploy.
    fn submit(&mut self, words: &[&str]) -> Option<u64> {
        let consents = self.below(4) == 0;
        let run = |flags: &[&str]| -> Said {
            self.cluster.ask(&[words, flags, &["--wait", "0", "--json"]].concat())
        };
        let answer = run(&[]).json();
        if let Some(id) = answer["deploy"].as_u64() {
            return Some(id);
        }

        let code = answer["allow_undocmd"].as_str().expect("only a missing consent refuses");
        self.steps.push(format!("  consent: {consents}"));
        if !consents {
            return None;
        }
        for command in answer["undocmds"].as_array().expect("a list") {
            self.hosts_with_rows.remove(command["host"].as_str().expect("a name"));
        }
        run(&["--confirm", code]).json()["deploy"].as_u64()
    }

    fn deploy(&mut self, database: Option<Database>) {
        self.steps.push(format!("deploy {database:?}"));
        let text = database.map(Database::resources).unwrap_or_default();
        site(&self.cluster, &format!("# {}\n{text}", self.steps.len()));
        if let Some(id) = self.submit(&["site"]) {
            self.steps.push(format!("  stored as {id}"));
            self.copies.push(database);
            // After a restore, a host can keep its lost deploy until a higher number comes.
            if id > self.highest {
                self.highest = id;
                self.active.push(id);
            }
        }
    }

    fn edit(&mut self) {
        let mut database = self.copies.last().copied().flatten().unwrap_or_default();
        for _ in 0..=self.below(2) {
            let Database { name, cmd, undocmd, guard } = &mut database;
            *[name, cmd, undocmd, guard][self.below(4)] += 1;
        }
        self.deploy(Some(database));
    }

    fn deploy_outdated_copy(&mut self) {
        let at = self.below(self.copies.len());
        self.deploy(self.copies[at]);
    }

    fn roll_back(&mut self) {
        while self.active.len() < 2 {
            self.edit();
            self.judge();
        }
        let at = self.below(self.active.len() - 1);
        let to = self.active[at].to_string();
        self.steps.push(format!("roll back to {to}"));
        if self.submit(&["rollback", &to]).is_some() {
            self.active.truncate(at + 1);
        }
    }

    fn back_up_or_restore(&mut self) {
        if let Some(backup) = self.backup.take() {
            self.steps.push("restore".to_owned());
            self.store.restart_with(Some(&backup));
            self.active.clear();
        } else {
            self.steps.push("back up".to_owned());
            let backup = self.cluster.hosts[0].folder().join(format!("backup{}", self.steps.len()));
            self.store.back_up(&backup);
            self.backup = Some(backup);
        }

        wait_for("the store", || (!self.cluster.states().is_empty()).then_some(()));
        while self.active.is_empty() {
            self.deploy_outdated_copy();
        }
    }

    /// Checks the rows of each running host, and fills a new database.
    fn judge(&mut self) {
        for (host, agent) in &self.cluster.agents {
            agent.until(|it| it.converged && it.deploy_id() == self.active.last().copied());
            let rows = self.cluster.path(host, "db/rows");
            let is_lost = self.hosts_with_rows.contains(host) && !rows.exists();
            assert!(!is_lost, "{host} has lost its rows:\n{}", agent.log());
            if fs::write(rows, "orders").is_ok() {
                self.hosts_with_rows.insert(host.clone());
            }
        }
    }

    fn round(&mut self) {
        let mut left = ROUND.to_vec();
        while !left.is_empty() {
            // After a consent, the next step needs new rows to lose.
            while !self.hosts_with_rows.contains("h1") {
                self.edit();
                self.judge();
                assert!(self.steps.len() < 1000, "no edit creates the database again");
            }
            let step = left.swap_remove(self.below(left.len()));
            step(self);
            self.judge();
        }
    }
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn no_history_loses_a_row_without_consent() {
    let first =
        std::env::var("QUORATE_SEED").map_or(1 + dice::seed_offset(), |seed| seed.parse().unwrap());
    History::start(first).drop_database();

    for seed in (first..).take(support::scaled(1, 5)) {
        let mut history = History::start(seed);
        (0..support::scaled(2, 4)).for_each(|_| history.round());
        eprintln!("seed {seed}: {}", history.steps.join("; "));
    }
}
