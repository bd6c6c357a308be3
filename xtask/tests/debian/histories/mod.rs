//! Draws histories of a server's site, with mistakes, rollbacks, hand edits and killed agents.
//! After each step, sshd, sudo, nginx and dpkg judge the server.
//!
//! `QUORATE_SEED` chooses another history.

mod site;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use self::site::{Fault, PARTS, Part, Site, Variant};
use super::support::Nodes;

/// What `probe.sh` has found, by the name of the probe. A probe that has failed is missing.
type Findings = BTreeMap<String, String>;

/// The files to which a user adds a line.
const EDITED: [&str; 4] = [
    "/etc/sudoers",
    "/home/guest/.ssh/authorized_keys",
    "/srv/releases/notes",
    "/etc/ssh/sshd_config",
];

struct History {
    node: Nodes,
    seed: u64,
    draws: u64,
    steps: Vec<String>,
    site: Site,
    findings: Findings,
    has_label: bool,
    /// Whether the database has data that the site has never asked to drop.
    has_data: bool,
    hand_edits: usize,
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("QUORATE_SEED={} has these steps:\n  {}", self.seed, self.steps.join("\n  "));
            eprintln!("{}", self.node.try_sh("quorate status; cat /root/site/site.yaml").output);
        }
    }
}

impl History {
    fn start(seed: u64) -> History {
        let node = Nodes::server();
        node.write("/root/probe", include_str!("probe.sh"));
        node.sh(include_str!("set-up.sh"));
        node.until(
            "quorate deploy status | grep 'waiting for a deploy'; quorate host label h1 role=db",
        );
        let mut history = History {
            node,
            seed,
            draws: 0,
            steps: Vec::new(),
            site: Site::whole(),
            findings: Findings::new(),
            has_label: true,
            has_data: false,
            hand_edits: 0,
        };
        history.deploy(None, false);
        history.judge(true);
        history
    }

    fn below(&mut self, limit: usize) -> usize {
        self.draws += 1;
        let random = BuildHasherDefault::<DefaultHasher>::new().hash_one((self.seed, self.draws));
        usize::try_from(random % limit as u64).unwrap()
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    /// Adds, renames, moves, replaces or drops one part of the site.
    fn edit_site(&mut self) {
        let part = PARTS[self.below(PARTS.len())];
        let place = self.below(3);
        let Some(mut variant) = self.site.0.remove(&part) else {
            let version = if part == Part::Nginx { 0 } else { self.below(6) };
            self.steps.push(format!("add {part:?} {version}"));
            self.site.0.insert(part, Variant { version, name: 0, place });
            return;
        };
        let verb = ["drop", "drop", "rename", "move", "replace", "replace"][self.below(6)];
        self.steps.push(format!("{verb} {part:?}"));
        match verb {
            "drop" => return,
            "rename" => variant.name += 1,
            "move" => variant.place = (variant.place + 1) % 3,
            _ => variant.version += 1,
        }
        self.site.0.insert(part, variant);
    }

    /// Draws a mistake, and gives its part a new version.
    fn fault(&mut self) -> Option<Fault> {
        let fault = *Fault::ALL.get(self.below(2 * Fault::ALL.len()))?;
        if let Some(part) = fault.part() {
            self.site.0.get_mut(&part)?.version += 1;
        }
        Some(fault)
    }

    fn deploy(&mut self, fault: Option<Fault>, kills: bool) {
        self.site.drop_orphans();
        self.has_data &= self.site.0.contains_key(&Part::Database);
        self.steps.push(format!("deploy with the fault {fault:?}; killed: {kills}"));
        let mut script = "cd /root; rm -rf site; mkdir -p site/roles/a site/roles/b\n".to_owned();
        for (path, text) in self.site.files(fault, self.steps.len()) {
            script += &format!("printf %s {} >site/{path}\n", lab::quoted(&text));
        }
        script += "sed -i -f keys.sed site/site.yaml site/roles/*/role.yaml\n";
        let deploy = "quorate deploy --confirm all site/";
        if kills {
            let delay = self.below(20);
            script += &format!(
                "{deploy} --wait 0 || [ $? = 6 ]; sleep {}.{}
                systemctl kill --signal KILL quorate; systemctl reset-failed
                systemctl restart quorate
                until quorate deploy list; do sleep 0.2; done\n",
                delay / 10,
                delay % 10
            );
        }
        self.node.sh(&format!("{script}{deploy} --wait 150 || [ $? = 6 ]"));
    }

    fn probe(&self) -> Findings {
        let output = self.node.sh("sh /root/probe");
        let lines = output.lines().filter_map(|line| line.split_once('='));
        lines.filter(|(_, found)| !found.is_empty()).map(|(a, b)| (a.into(), b.into())).collect()
    }

    /// Checks what must always hold. `must_succeed` says that the site has no mistake.
    fn judge(&mut self, must_succeed: bool) {
        let now = self.probe();
        let found = |probe: &str| now.get(probe).map_or("", String::as_str);
        assert_eq!(found("admin"), "root", "the administrator is locked out: {now:#?}");
        let guest = self.site.promise(Part::Guest).map(|(_, key)| key).unwrap_or_default();
        assert!([&guest, ""].contains(&found("guest")), "a revoked key logs in: {now:#?}");
        assert_eq!(found("broken"), "", "a program rejects its configuration");

        assert_eq!(found("missing"), "", "a file of a package is lost");
        assert_eq!(found("checkout"), "mine", "a file behind a link is lost");
        assert_eq!(found("edits"), self.hand_edits.to_string(), "a hand edit is lost");
        assert!(!self.has_data || found("data") == "orders", "the data is lost");

        assert_eq!(found("converged"), "yes", "the agent does not come to rest");
        assert!(!must_succeed || found("failed").is_empty(), "a right site fails: {now:#?}");
        for (probe, promised) in self.site.0.keys().filter_map(|part| self.site.promise(*part)) {
            if found("failed").is_empty() {
                assert_eq!(found(probe), promised, "{probe} is not as the converged site says");
            } else if probe != "guest" && self.findings.contains_key(probe) {
                assert_ne!(found(probe), "", "a failed deploy has ended {probe}: {now:#?}");
            }
        }
        self.findings = now;
    }

    fn roll_back(&mut self, site: Site, worked: &Findings) {
        self.steps.push("roll back".to_owned());
        self.site = site;
        self.has_data &= self.site.0.contains_key(&Part::Database);
        self.node.sh("quorate deploy rollback --confirm all --wait 150 || [ $? = 6 ]");
        self.judge(true);
        for probe in ["guest", "nginx", "shop", "release", "app", "conf"] {
            if let Some(before) = worked.get(probe) {
                assert_eq!(self.findings.get(probe), Some(before), "the rollback has lost {probe}");
            }
        }
    }

    fn act_by_hand(&mut self) {
        if self.one_in(3) {
            let file = EDITED[self.below(EDITED.len())];
            self.steps.push(format!("edit {file} by hand"));
            self.node.sh(&format!("mkdir -p /srv/releases; echo '# by hand' >>{file}"));
            self.hand_edits += 1;
        }
        if self.one_in(4) {
            self.has_label = !self.has_label;
            let label = if self.has_label { "role=db" } else { "role-" };
            self.steps.push(format!("label {label}"));
            self.node.sh(&format!("quorate host label h1 {label}"));
        }
        if self.has_label && self.site.0.contains_key(&Part::Database) {
            self.node.until("echo orders >/srv/db/data");
            self.has_data = true;
        }
    }

    fn step(&mut self) {
        self.act_by_hand();
        let (before, worked) = (self.site.clone(), self.findings.clone());
        for _ in 0..=self.below(3) {
            self.edit_site();
        }
        let fault = self.fault();
        let kills = self.one_in(5);
        self.deploy(fault, kills);

        // Without `validate`, only a rollback can help.
        let is_unjudged = fault == Some(Fault::SshdTypo) && !self.site.validates_sshd();
        if !is_unjudged {
            self.judge(fault.is_none());
        }
        if is_unjudged || self.one_in(if fault.is_some() { 2 } else { 4 }) {
            self.roll_back(before, &worked);
        } else if fault.is_some() {
            self.deploy(None, false);
            self.judge(true);
        }
    }
}

// tier: long, repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs a container engine"]
fn engine_no_history_locks_out_or_loses_data() {
    let first =
        std::env::var("QUORATE_SEED").map_or(1 + dice::seed_offset(), |seed| seed.parse().unwrap());
    let (seeds, steps) = crate::scaled((1, 7), (2, 25));
    for seed in first..first + seeds {
        let mut history = History::start(seed);
        (0..steps).for_each(|_| history.step());
        eprintln!("seed {seed}: {} steps", history.steps.len());
    }
}
