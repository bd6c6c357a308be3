//! Gives a host random series of small edits, rollbacks, labels, restarts and crashes. Each short
//! way must give the same graph and the same undos as the whole computation.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use dice::Dice;
use quorate::diag::Diagnostic;
use quorate::graph::{Graph, Program, compile};
use quorate::ident::{HostName, ResourceId};
use quorate_base::facts::Facts;
use quorate_base::spec::UndoPolicy;
use quorate_engine::undo::{
    Conditions, Effect, Event, InSource, Inputs, Owners, RunResults, SiteQueries, Undoer,
};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{
    Basis, Deploy, Entries, Entry, Fate, Ledger, Part, Settlement, View, digest,
};
use quorate_site::expand::{self, CompiledRoles, Files, Memo, Reading, Roles, Source};
use quorate_template::ThisHost;

use super::for_each_seed;
use super::promise::{check_same_plan, check_settled};
use quorate_kinds::kind;

const SEEDS: u64 = 20;
const ACTIONS: usize = 20;
const ROLES: [&str; 3] = ["a", "b", "c"];

/// The places in the files of a site, each with its variants. The first variants make a valid site.
type Places = &'static [(&'static str, &'static [&'static str])];

const SITE_PLACES: Places = &[
    ("site.yaml", &["language: 3", "language: 3", "language: 2"]),
    ("site.yaml", &["graph: g", "graph: g", "graph: other"]),
    ("site.yaml", &["gone: remove", "gone: remove", "rollback: undo", ""]),
    ("site.yaml", &["vars: {v: 1}", "vars: {v: 2}", "vars: {v: 1, p: 3}", "vars: {w: 1}"]),
    ("site.yaml", &["groups: {web: [h1]}", "groups: {web: [h2]}", ""]),
    ("site.yaml", &["", "overrides: [{hosts: [h1], set: {p: 5}}]", "forget: ['role:a']"]),
    ("site.yaml", &["", "confirm: true"]),
    ("site.yaml", &["roles: [a, b, c]", "roles: [b, a, c]", "roles: [a, b]"]),
    ("roles/a/role.yaml", &["", "roles: [c]"]),
];

/// `@` stands for the name of the role.
const ROLE_PLACES: Places = &[
    ("roles/@/role.yaml", &["params: {p: 1}", "params: {p: '{{ vars.v }}'}", "params: p.yaml"]),
    ("roles/@/role.yaml", &["", "# a comment", "gone: forget", "gone: remove"]),
    ("roles/@/role.yaml", &["resources:\n  file:"]),
    (
        "roles/@/role.yaml",
        &["  - {name: /@/, state: exists}", "  - {name: /@/, state: exists, mode: '0700'}", ""],
    ),
    (
        "roles/@/role.yaml",
        &[
            "  - {name: /@/f, template: t.j2}",
            "  - {name: /@/f, content: x}",
            "  - {name: /@/f, content: '{{ vars.v }}', mode: '0600'}",
            "  - {name: /@/f, source: data}",
            "  - {name: /@/f, state: exists}",
            "  - {name: /@/f, state: absent}",
            "  - {name: /@/f, path: /@/f/, state: exists}",
            "  - {name: /@/f, content: x, gone: forget}",
            "  - {name: /@/f, content: x, hosts: {labels: {tier: web}}}",
            "  - {name: /@/f, content: x, export: {to: {groups: web}}}",
            "  - {name: /@/f, template: '{{ \"t\" }}.j2'}",
            "  - {name: /@/f, content: x, unknown: 1}",
        ],
    ),
    (
        "roles/@/role.yaml",
        &[
            "  - {name: /@g, source: data, after: 'file[/@/f]'}",
            "  - {name: /@g, source: data}",
            "  - {name: /@g, source: data, notify: 'svc[@]'}",
            "  - {name: /@g, content: 'a\\n'}",
        ],
    ),
    ("roles/@/role.yaml", &["  - {name: /@h, content: x, after: 'file[/@g]'}", ""]),
    ("roles/@/role.yaml", &["  svc: [{name: '@', state: running}]"]),
    (
        "roles/@/role.yaml",
        &[
            "",
            "  line: [{name: '@', file: /shared, content: x}]",
            "  exec: [{name: '@', cmd: make @, undocmd: drop @}]",
        ],
    ),
    ("roles/@/p.yaml", &["p: 1", "p: 2"]),
    ("roles/@/t.j2", &["1", "{{ vars.v }} {{ params.p }}", "{% include 'u.j2' %}"]),
    ("roles/@/u.j2", &["1", "22"]),
    ("roles/@/data", &["1", "2"]),
];

/// The variant at each place of a site.
#[derive(Clone)]
struct Draft(Vec<usize>);

impl Draft {
    fn places() -> Vec<(&'static str, &'static str, &'static [&'static str])> {
        let mut all = Vec::new();
        for role in ROLES {
            all.extend(ROLE_PLACES.iter().map(|(path, variants)| (role, *path, *variants)));
        }
        all.extend(SITE_PLACES.iter().map(|(path, variants)| ("", *path, *variants)));
        all
    }

    fn edit(&mut self, dice: &mut Dice) {
        let places = Draft::places();
        for _ in 0..=dice.index(3) {
            let at = dice.index(places.len());
            self.0[at] = dice.index(places[at].2.len());
        }
    }

    fn files(&self) -> Arc<SiteFiles> {
        let mut files: BTreeMap<String, String> = BTreeMap::new();
        for ((role, path, variants), variant) in Draft::places().into_iter().zip(&self.0) {
            let text = files.entry(path.replace('@', role)).or_default();
            text.push_str(&variants[*variant].replace('@', role));
            text.push('\n');
        }
        Arc::new(SiteFiles(files))
    }
}

struct SiteFiles(BTreeMap<String, String>);

impl Files for SiteFiles {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        let text = self.0.get(path).ok_or_else(|| format!("{path} is missing"))?;
        Ok(text.clone().into_bytes())
    }

    fn roles(&self) -> Vec<String> {
        ROLES.map(str::to_owned).into()
    }

    /// As in a deploy, the place follows from the content.
    fn locate(&self, path: &str) -> Result<String, String> {
        Ok(format!("/inputs/{}/{path}", digest(self.read(path)?)))
    }

    fn names_in(&self, directory: &str) -> Vec<String> {
        let below = self.0.keys().filter_map(|path| path.strip_prefix(directory));
        let names = BTreeSet::from_iter(below.filter_map(|path| path.split('/').next()));
        names.into_iter().map(str::to_owned).collect()
    }
}

impl SiteQueries for Draft {
    fn deselected(&self, _: &Basis, _: &Basis) -> Option<BTreeSet<String>> {
        Some(BTreeSet::new())
    }

    fn in_source(&self, _: &Path, _: &Path) -> InSource {
        InSource::Unknown
    }
}

/// What a site means for the host.
#[derive(Debug, Default, PartialEq)]
struct Outcome {
    /// The findings as the user sees them, and what the site needs of an agent.
    report: String,
    graph: Option<Arc<Graph>>,
    policy: Arc<UndoPolicy>,
}

/// Also returns the program, which has the spans.
fn outcome_of(reading: Reading, me: &ThisHost) -> (Outcome, Option<Arc<Program>>) {
    let render = |findings: &[Diagnostic]| reading.sources.render(findings, false);
    let mut report = render(&reading.findings);
    let Some(source) = &reading.source else {
        return (Outcome { report, ..Outcome::default() }, None);
    };

    let mut memo = Memo::default();
    let host = expand::Host { me, facts: &Facts::default(), private: None };
    let expansion = source.for_host(host, &mut memo);
    report += &render(&expansion.findings);
    report += &format!("{:?}", source.paths());

    let compiled = expansion.program.as_ref().and_then(|program| compile(program, &[]).ok());
    let graph = compiled.map(|compiled| Arc::new(compiled.graph));
    (Outcome { report, graph, policy: memo.undo.clone() }, expansion.program)
}

/// How often the hosts have taken each short way.
#[derive(Default)]
struct Counts {
    reused_resources: Cell<usize>,
    unread_ledgers: Cell<usize>,
}

struct Host<'a> {
    seed: u64,
    counts: &'a Counts,
    me: ThisHost,
    /// The resources that read a secret.
    secret: BTreeSet<ResourceId>,
    history: History,
    compiled: CompiledRoles,
    graph: Arc<Graph>,
    undoer: Undoer,
    entries: Entries,
    newest_entry: u64,
    basis: Option<Basis>,
    settlement: Option<Settlement>,
}

impl Host<'_> {
    /// Reads a site in the short way, and compares that with the whole way.
    fn read(&mut self, draft: &Draft) -> Outcome {
        let files = draft.files();
        let text = || files.0["site.yaml"].clone();
        let read_changed = |compiled: &mut CompiledRoles| {
            Source::read_changed("site.yaml", text(), files.clone(), compiled)
        };

        let (short, program) = outcome_of(read_changed(&mut self.compiled), &self.me);
        let (_, fresh_program) = outcome_of(read_changed(&mut CompiledRoles::default()), &self.me);
        let whole = Source::read("site.yaml", text(), files.clone(), Roles::Used);
        assert_eq!(short, outcome_of(whole, &self.me).0, "QUORATE_SEED={}", self.seed);
        assert_eq!(program, fresh_program, "QUORATE_SEED={}", self.seed);

        for vertex in short.graph.iter().flat_map(|graph| graph.vertices.values()) {
            let old = self.graph.vertices.get(&vertex.id);
            if old.is_some_and(|old| old.fields.is_copy_of(&vertex.fields)) {
                self.counts.reused_resources.update(|count| count + 1);
            }
        }
        short
    }

    fn run(&mut self, draft: &Draft) {
        let Outcome { graph: Some(graph), policy, .. } = self.read(draft) else { return };
        self.graph = graph.clone();
        let owners = Arc::new(Owners::new(graph, policy, self.secret.clone()));
        // Without a deploy, the basis does not show an edit. So only the graph can give it away.
        let conditions = Conditions {
            site: format!("{:?}", self.history.running).into(),
            history: Arc::new(self.history.clone()),
            labels: self.me.labels.clone(),
            ..Conditions::default()
        };
        let inputs = Inputs { owners: owners.clone(), conditions };

        self.feed(Event::Graph { inputs: inputs.clone(), running: Vec::new() }, &inputs, draft);
        self.record(&owners);
        // The steps succeed, and an operator forgets what is held.
        if self.entries.values().any(Entry::is_waiting) {
            self.entries.retain(|_, entry| !entry.is_waiting());
            self.feed(Event::Changed(inputs.clone()), &inputs, draft);
        }
        self.feed(Event::Idle(RunResults::default()), &inputs, draft);
    }

    fn with_view<T>(&mut self, work: impl FnOnce(&mut Undoer, View<'_>) -> T) -> T {
        let view = View {
            entries: &self.entries,
            basis: self.basis.as_ref(),
            change_count: 0,
            returns: &BTreeMap::new(),
            for_steps: &Arc::new(Ledger::empty("/nonexistent".as_ref())),
        };
        work(&mut self.undoer, view)
    }

    fn feed(&mut self, event: Event, inputs: &Inputs, draft: &Draft) {
        let whole = Undoer::preview(&self.entries, self.basis.as_ref(), inputs, draft);
        if let Some(settlement) = &self.settlement
            && self.undoer.step_unread(settlement, &event).is_some()
        {
            self.counts.unread_ledgers.update(|count| count + 1);
            return check_settled(&whole, &self.entries, self.basis.as_ref(), self.seed);
        }

        self.settlement = None;
        let is_idle = matches!(event, Event::Idle(_));
        let mut effects = self.with_view(|undoer, view| undoer.step(view, draft, event));
        if let [Effect::Examine(_)] = effects[..] {
            return self.feed(Event::Examined(Default::default()), inputs, draft);
        }
        let Some(Effect::Save(revision)) = effects.pop() else { return };
        if !is_idle {
            check_same_plan(&revision, &whole, self.seed);
        }
        self.entries.extend(revision.changed.into_iter().map(|entry| (entry.n, entry)));
        self.entries.retain(|n, _| !revision.ended.contains(n));
        self.basis = revision.basis.or(self.basis.take());
        self.feed(Event::Saved(Ok(())), inputs, draft);
    }

    /// Makes the missing entries, as if the resources created their objects.
    fn record(&mut self, owners: &Owners) {
        let is_deployed = self.history.running.is_some();
        for vertex in owners.graph.vertices.values().filter(|it| owners.records(it, is_deployed)) {
            let kind = vertex.id.kind();
            let Some(undo) = kind::find_undo(kind) else { continue };
            let claims = undo.claims(&vertex.id, &vertex.fields);
            let has_content = claims.iter().any(|claim| claim.aspect == Part::Content);

            for claim in claims {
                let is_open = |entry: &Entry| entry.claim == claim && entry.fate == Fate::Managed;
                if self.entries.values().any(is_open) {
                    continue;
                }
                assert!(self.settlement.is_none(), "QUORATE_SEED={}: no entry", self.seed);
                self.newest_entry += 1;
                let owner = owners.of(vertex, &claim.aspect).into();
                let entry = Entry {
                    n: self.newest_entry,
                    deploy: self.history.running.clone(),
                    written: Vec::from_iter(has_content.then(|| digest("x"))),
                    directory: vertex.resource.hints().directory,
                    ..Entry::new(kind, claim, false.into(), owner)
                };
                self.entries.insert(entry.n, entry);
            }
        }
    }

    fn stop(&mut self, draft: &Draft) {
        if self.settlement.is_none() {
            self.settlement = self.with_view(|undoer, view| undoer.settlement(view, draft));
        }
        self.crash();
    }

    fn crash(&mut self) {
        self.undoer = Undoer::default();
        self.compiled = CompiledRoles::default();
    }
}

fn simulate(seed: u64, counts: &Counts) {
    let mut dice = Dice::new(seed);
    let is_deployed = !dice.one_in(3);
    let deploy = |id: usize| is_deployed.then(|| Deploy::new(id as u64, ""));
    let mut host = Host {
        seed,
        counts,
        me: ThisHost::new(HostName::parse("h1").expect("a valid name")),
        secret: BTreeSet::new(),
        history: History { running: deploy(0), ..History::default() },
        compiled: CompiledRoles::default(),
        graph: Arc::default(),
        undoer: Undoer::default(),
        entries: Entries::new(),
        newest_entry: 0,
        basis: None,
        settlement: None,
    };
    // The deploys that are not rolled back, each after its number.
    let mut active = vec![(0, Draft(vec![0; Draft::places().len()]))];
    let first = host.read(&active[0].1);
    assert!(first.graph.is_some(), "{}", first.report);

    for number in 1..=ACTIONS {
        let newest = active.last().expect("the first deploy stays").1.clone();
        // Each of the following may also happen while the agent is stopped.
        match dice.below(8) {
            0 => host.crash(),
            1 | 2 => host.stop(&newest),
            _ => {}
        }

        match dice.below(10) {
            0..=5 => {
                let mut draft = newest;
                draft.edit(&mut dice);
                if host.read(&draft).graph.is_some() {
                    active.push((number, draft));
                }
            }
            6 if active.len() > 1 => {
                host.history.rolled_back.extend(active.pop().and_then(|(id, _)| deploy(id)));
            }
            7 => {
                let had_label = host.me.labels.remove("tier").is_some();
                if !had_label {
                    host.me.labels.insert("tier".to_owned(), "web".to_owned());
                }
            }
            8 => host.secret = &host.secret ^ &BTreeSet::from([ResourceId::new("file", "/ag")]),
            _ => {}
        }

        let (id, draft) = active.last().expect("the first deploy stays");
        host.history.running = deploy(*id);
        host.run(draft);
    }
}

// tier: repeat with QUORATE_SEEDS=500
#[test]
#[ignore = "slow"]
fn short_ways_give_the_same_graph_and_undos() {
    for_each_seed(SEEDS, |seed, _| simulate(seed, &Counts::default()));
}

#[test]
fn hosts_take_the_short_ways() {
    let counts = Counts::default();
    for seed in 0..3 {
        simulate(seed, &counts);
    }
    assert!(counts.reused_resources.get() > 0 && counts.unread_ledgers.get() > 0);
}
