//! Deploys random directories to simulated hosts, and checks that the preview predicts the graphs
//! that the hosts end up with.
//!
//! The hosts get the new directory at different moments. Each host publishes exports, reads exports
//! and compiles its graph. The test repeats these steps in a random order until nothing changes.
//! `QUORATE_CASES=N` tries N directories, and `QUORATE_CASE=N` repeats a failed case.

use std::fmt::Write as _;

use dice::Dice;

use super::*;
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_base::store::memory::MemoryStore;
use quorate_base::store::{Op, Store, Txn};
use quorate_exchange::deploys::{Directory, SourceFile};
use quorate_exchange::exports::operator_settings::hosts::SettingsRecords;
use quorate_exchange::exports::publish::plan::plan;
use quorate_exchange::exports::records::host::{Presence, Session};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::roster::Roster;

/// The default number of test cases, each of which deploys a random directory. `QUORATE_CASES`
/// overrides the number.
const CASES: u64 = 40;
const HOSTS: [&str; 4] = ["h1", "h2", "h3", "h4"];
const CHANNELS: [&str; 2] = ["default", "other"];
const LABELS: [&str; 2] = ["a", "b"];

/// Randomly returns either an empty string or the YAML fragment `, hosts: […]` with random hosts.
fn limit_to_hosts(dice: &mut Dice) -> String {
    let some: Vec<&str> = HOSTS.into_iter().filter(|_| dice.one_in(2)).collect();
    if dice.one_in(2) { format!(", hosts: [{}]", some.join(", ")) } else { String::new() }
}

/// A directory with `site.yaml`, graph files for some hosts, and their input files.
fn directory(dice: &mut Dice) -> Directory {
    let mut files: Vec<(String, String)> =
        ["files/a", "files/b"].map(|path| (path.to_owned(), dice.index(3).to_string())).into();
    files.push(("files/tree/c".into(), dice.index(3).to_string()));
    files.push(("files/t".into(), format!("{}{{{{ me.host }}}}", dice.index(3))));
    files.push(("site.yaml".into(), graph_file(dice, "site")));
    for host in HOSTS {
        if dice.one_in(4) {
            files.push((format!("{host}.yaml"), graph_file(dice, host)));
        }
    }
    let file = |(path, text): (String, String)| SourceFile {
        path,
        executable: false,
        bytes: text.into_bytes(),
    };
    Directory::new(files.into_iter().map(file).collect()).unwrap()
}

/// Generates a random graph file without conflicting exports or rules. A preview cannot predict the
/// outcome of a conflict, because the outcome depends on the host's earlier graph.
fn graph_file(dice: &mut Dice, name: &str) -> String {
    let (mut files, mut rules) = (String::new(), String::new());
    for n in 0..dice.index(5) {
        let input = match dice.index(4) {
            0 => format!("source: {}", dice.pick(&["files/a", "files/b"]).unwrap()),
            1 => "template: files/t".to_owned(),
            _ => format!("content: text{}", dice.index(3)),
        };
        let hosts = limit_to_hosts(dice);
        writeln!(files, "  - {{name: /srv/{name}-{n}, {input}{hosts}}}").unwrap();
    }
    if dice.one_in(3) {
        writeln!(files, "  - {{name: /srv/{name}-tree/, source: files/tree/, recurse: true}}")
            .unwrap();
    }
    for n in 0..dice.index(4) {
        let (channel, label) = (dice.pick(&CHANNELS).unwrap(), dice.pick(&LABELS).unwrap());
        let own = match dice.one_in(2) {
            true => format!(
                ", as: \"{name}-{n}-{{{{ me.host }}}}\", set: {{path: \"/exported/{name}-{n}-{{{{ \
                 me.host }}}}\"}}"
            ),
            false => String::new(),
        };
        let (hidden, hosts) = (dice.one_in(2), limit_to_hosts(dice));
        let text = dice.index(3);
        writeln!(
            files,
            "  - {{name: \"{name}-{n}\", path: /exported/{name}-{n}, content: text{text}, hidden: \
             {hidden}, export: {{channel: {channel}, labels: {{of: {label}}}{own}}}{hosts}}}"
        )
        .unwrap();
    }
    for n in 0..dice.index(4) {
        let condition = match dice.index(5) {
            0 => format!("labels: {{of: {}}}", dice.pick(&LABELS).unwrap()),
            1 => format!("host: {}", dice.pick(&HOSTS).unwrap()),
            2 => format!("host_labels: {{role: {}}}", dice.pick(&LABELS).unwrap()),
            3 => "if: \"name != 'site-1'\"".to_owned(),
            _ => "name: \"site-*\"".to_owned(),
        };
        let channel = dice.pick(&CHANNELS).unwrap();
        let gone = if dice.one_in(2) { ", gone: remove, allow: [remove]" } else { "" };
        let wait = if dice.one_in(4) { ", wait: {quiet: 1s, max: 9s}" } else { "" };
        let take = if dice.one_in(4) { ", final: false" } else { "" };
        let hosts = limit_to_hosts(dice);
        writeln!(
            rules,
            "- {{rule: r{n}, kind: file, channel: {channel}, where: {{{condition}}}, into: \
             /in/{n}/, as: {{name: \"{{{{ name }}}}-r{n}\"}}{gone}{wait}{take}{hosts}}}"
        )
        .unwrap();
    }
    let mut text = format!("graph: {name}\n");
    if !files.is_empty() {
        text += &format!("resources:\n  file:\n{files}");
    }
    if !rules.is_empty() {
        text += &format!("collect:\n{rules}");
    }
    text
}

/// Finds and parses the host's graph file in the directory, as an agent would.
fn program(directory: &Directory, host: &HostName) -> Arc<Program> {
    let path_of = |relative: &str| {
        let input = directory.input(relative).ok_or("missing")?;
        let end = if relative.ends_with('/') { "/" } else { "" };
        Ok(format!("/deployed/{}/{}{end}", input.address, input.name))
    };
    let text = directory.graph_file(host).and_then(|name| directory.read(name));
    let text = text.map_or("graph: empty".into(), String::from_utf8_lossy);
    let (program, findings) = quorate_site::yaml::parse(&text);
    let mut program = program.unwrap_or_else(|| panic!("{findings:?}"));
    for resource in &mut program.resources {
        assert_eq!(resource.locate(&path_of), []);
    }
    Arc::new(program)
}

/// The parts of an agent that decide which exports to publish and which graph to run.
struct SimulatedHost {
    me: ThisHost,
    program: Arc<Program>,
    version: u64,
    roster: Roster,
    planner: Planner,
    now: Duration,
    graph: Result<Arc<Graph>, Vec<Diagnostic>>,
}

impl SimulatedHost {
    fn new(site: &OperatorSettings, host: &HostName, program: Arc<Program>) -> Self {
        SimulatedHost {
            me: this_host(site, host),
            program,
            version: 0,
            roster: Roster::default(),
            planner: Planner::default(),
            now: Duration::ZERO,
            graph: Ok(Arc::default()),
        }
    }

    fn deploy(&mut self, programs: &Programs) {
        self.program = programs.after.clone();
        self.version = 1;
    }

    async fn read(&mut self, store: &MemoryStore) {
        let prefixes = [keys::records_prefix(), keys::publishers_prefix(), keys::presence_prefix()];
        for prefix in prefixes {
            self.roster.replace(&prefix, store.range(&prefix).await.unwrap());
        }
    }

    /// Publishes the exports in the host's graph file, as if all resources in that file had
    /// succeeded.
    async fn publish(&mut self, store: &MemoryStore, site: &OperatorSettings) {
        self.read(store).await;
        let host = &self.me.host;
        let mut wanted = desired::exports(&self.program, &self.me, &site.policy);
        wanted.iter_mut().for_each(|one| one.awaits = None);
        let name = host.to_string();
        let session =
            Session { instance: name.clone(), run: name.clone(), session: name.clone(), at: None };
        let plan = plan(host, &self.roster.stored_exports_of(host), &wanted, &session);
        let presence = Presence::new(&name, &name).encode();
        let here = Op::Put { key: keys::presence(host), value: presence, lease: None };
        let here = Txn { when: Vec::new(), then: vec![here] };
        for txn in plan.bodies.into_iter().chain(plan.txns).chain(plan.garbage).chain([here]) {
            assert!(store.txn(txn).await.unwrap().applied);
        }
    }

    /// Builds the graph from the exports that the host has read. The graph may ask to remove a
    /// resource whose export was withdrawn. This method then tells the planner that the resource
    /// has been removed.
    fn compile(&mut self, site: &Arc<OperatorSettings>) {
        let (exports, overrides) = (self.roster.exports(), Overrides::default());
        // Run the planner repeatedly. It must run again after a withdrawn resource is removed, and
        // after the `wait` of a collect rule has expired.
        for _ in 0..WAITS_MAX {
            self.now += Duration::from_millis(10);
            let known = KnownExports { is_complete: true, was_complete: true };
            let (program, me) = (&self.program, &self.me);
            let input = Input {
                program,
                version: self.version,
                me,
                operator_settings: site,
                exports: &exports,
                known,
                overrides: &overrides,
            };
            self.graph = self.planner.step(self.now, input).map(|plan| plan.graph);
            let gone = self.planner.collected().iter().filter(|one| one.gone);
            let gone: Vec<ResourceId> = gone.map(|one| one.id.clone()).collect();
            gone.iter().for_each(|id| self.planner.note_removal(id));
            if self.graph.is_err() || (gone.is_empty() && !self.planner.is_waiting()) {
                return;
            }
            self.now = self.planner.next_step_at().unwrap_or_default().max(self.now);
        }
        panic!("the graph of the host keeps changing");
    }
}

/// Stores a random `role` label for each host. Returns a [`Site`] with these labels.
async fn site(store: &MemoryStore, dice: &mut Dice) -> Arc<OperatorSettings> {
    for host in HOSTS {
        let mut record = HostSettings::default();
        let role = dice.pick(&LABELS).unwrap().to_string();
        record.label(&[("role".to_owned(), role)].into(), &[]).unwrap();
        let key = host_settings::key(&HostName::parse(host).unwrap());
        let put = Op::Put { key, value: record.encode(), lease: None };
        store.txn(Txn { when: Vec::new(), then: vec![put] }).await.unwrap();
    }
    let mut records = SettingsRecords::default();
    records.replace(&host_settings::prefix(), store.range(&host_settings::prefix()).await.unwrap());
    Arc::new(OperatorSettings { complete: true, ..records.settings() })
}

/// The graph that the preview expects each host to run after the deploy.
fn graphs(scene: &Scene) -> BTreeMap<HostName, Result<Arc<Graph>, Vec<Diagnostic>>> {
    let after = exports(scene, &scene.site, |one| &one.after);
    let one = |(host, programs): (&HostName, &Programs)| {
        let planner = &mut Planner::default();
        let settled = settled(planner, scene, host, &programs.after, &after, Duration::ZERO);
        (host.clone(), settled.map(|(graph, _)| graph))
    };
    scene.hosts.iter().map(one).collect()
}

/// Runs one case. Returns the number of collected resources, and whether all hosts accepted the
/// directory.
async fn play(seed: u64) -> (usize, bool) {
    let (mut dice, store) = (Dice::new(seed), MemoryStore::new());
    let site = site(&store, &mut dice).await;
    let [before, after] = [directory(&mut dice), directory(&mut dice)];
    let names = HOSTS.map(|name| HostName::parse(name).unwrap());
    let programs =
        |host: &HostName| Programs { before: program(&before, host), after: program(&after, host) };
    let hosts: BTreeMap<HostName, Programs> =
        names.iter().map(|host| (host.clone(), programs(host))).collect();
    let one = |(host, programs): (&HostName, &Programs)| {
        SimulatedHost::new(&site, host, Arc::clone(&programs.before))
    };
    let mut simulated: Vec<SimulatedHost> = hosts.iter().map(one).collect();
    for round in 0..24 {
        let host = &mut simulated[dice.index(HOSTS.len())];
        match dice.index(4) {
            0 => host.publish(&store, &site).await,
            1 => host.read(&store).await,
            2 => host.compile(&site),
            _ if round > 8 => host.deploy(&hosts[&host.me.host]),
            _ => {}
        }
    }
    for host in &mut simulated {
        host.deploy(&hosts[&host.me.host]);
        host.publish(&store, &site).await;
    }
    let scene = Scene { site: Arc::clone(&site), hosts, ..Scene::default() };
    let (mut collected, mut is_good) = (0, true);
    for (host, (name, predicted)) in simulated.iter_mut().zip(graphs(&scene)) {
        host.read(&store).await;
        host.compile(&site);
        let files: Vec<(&str, std::borrow::Cow<'_, str>)> = after
            .paths()
            .map(|path| (path, String::from_utf8_lossy(after.read(path).unwrap())))
            .collect();
        assert_eq!(host.graph, predicted, "QUORATE_CASE={seed}: {name}: {files:#?}");
        is_good &= predicted.is_ok();
        collected += host.planner.collected().len();
    }
    (collected, is_good)
}

// tier: repeat with QUORATE_CASES=400
#[tokio::test]
async fn predicted_graphs_are_those_that_hosts_reach() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    if let Some(seed) = number("QUORATE_CASE") {
        play(seed).await;
        return;
    }
    let (count, mut collected, mut good) = (number("QUORATE_CASES").unwrap_or(CASES), 0, 0);
    for seed in dice::shifted(0..count) {
        let (resources, is_good) = play(seed).await;
        collected += resources;
        good += u64::from(is_good);
    }
    println!("{good} of {count} directories are valid; hosts collect {collected} resources");
    assert!(good * 10 > count * 9 && collected as u64 > count, "{good} {collected}");
}
