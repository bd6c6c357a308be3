//! The site that the operator deploys, as real YAML, and the graph that a host compiles from it.
//!
//! `app` reads three files and the collected address of its database. Each release of its unit
//! listens on a port of its own, which its probe and its export name.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use dice::Dice;
use quorate_base::ident::HostName;
use quorate_base::spec::{Fields, HostSelector, Value};
use quorate_engine::graph::{Graph, Program};
use quorate_exchange::desired::{Input, Overrides, Planner};
use quorate_exchange::exports::collector::{KeptTemplates, KnownExports};
use quorate_exchange::exports::drains::backends::{self, Backends};
use quorate_exchange::exports::{Address, Content, Export};
use quorate_template::matching::ThisHost;

/// In seconds.
pub(super) const PROBE_TIMEOUT: u64 = 12;

/// What a misspelt probe asks. Nothing listens there.
pub(super) const WRONG_PORT: usize = 60_000;

/// How many compiled sites a run of many seeds keeps in memory.
const CACHE_MAX: usize = 20_000;

const DATABASE_RULE: &str = "\
collect:
- {rule: db, kind: value, where: {name: db}, notify: ['APP'],
   gather: {kind: file, name: db, path: /srv/db,
            content: 'TEMPLATE {% for e in exports %}{{ e.fields.any }}{% endfor %}'}}
";

/// What stays the same throughout one simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape {
    /// The members of `app` need a quorum. They export nothing, and each probe tests all of them.
    pub(super) is_clustered: bool,
    /// `app` is a unit that reloads for `conf` and the database. Otherwise, a command restarts it.
    pub(super) can_reload: bool,
    /// A second service, `side`, has its own lock and reads `env` too.
    pub(super) has_side: bool,
    /// Each new `unit` runs a migration with its own lock, before the restart.
    pub(super) has_migration: bool,
    /// A template gives each host other definitions.
    pub(super) has_template: bool,
    /// `conf` is the template of the gathered file, and no file of its own.
    pub(super) gathers_conf: bool,
    /// `app` has no `lock`.
    pub(super) has_default_lock: bool,
    /// The balancer has one list for the first two hosts, and one for the others.
    pub(super) has_pools: bool,
    /// One host is the primary of `app`, which must be a unit then.
    pub(super) has_primary: bool,
}

impl Shape {
    pub(super) fn of_seed(seed: u64, dice: &mut Dice) -> Shape {
        let is_clustered = dice.one_in(5);
        let can_reload = !is_clustered && dice.one_in(3);
        Shape {
            is_clustered,
            can_reload,
            has_side: !is_clustered && dice.one_in(3),
            has_migration: dice.one_in(3),
            has_template: dice.one_in(2),
            gathers_conf: dice.one_in(3),
            has_default_lock: !is_clustered && dice.one_in(2),
            has_pools: !is_clustered && dice.one_in(4),
            has_primary: can_reload && seed.is_multiple_of(2),
        }
    }

    /// Whether two hosts belong to the same list of the balancer.
    pub(super) fn share_list(self, one: &HostName, other: &HostName) -> bool {
        let is_first = |host: &HostName| matches!(host.as_str(), "w1" | "w2");
        !self.has_pools || is_first(one) == is_first(other)
    }

    pub(super) fn app(self) -> &'static str {
        if self.can_reload { "svc[app]" } else { "exec[app]" }
    }

    /// The name of a service's lock.
    pub(super) fn lock(self, service: &'static str) -> &'static str {
        match service {
            "app" if self.has_default_lock && self.can_reload => "svc.app",
            "app" if self.has_default_lock => "exec.app",
            _ => service,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quality {
    Good,
    /// It needs most of the probe's `timeout` to start.
    Slow,
    /// It never answers.
    Bad,
    /// It passes its probe, and fails some seconds later.
    Late,
    /// `validate` rejects the file.
    Rejected,
    /// The restart fails, and leaves the old process.
    Refused,
    /// Its migration fails.
    Unmigratable,
}

/// The content of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub(super) number: usize,
    pub(super) quality: Quality,
}

impl Version {
    pub(super) const FIRST: Version = Version { number: 1, quality: Quality::Good };
}

/// The versions of the files `unit`, `conf` and `env`.
pub(super) type Files = BTreeMap<&'static str, Version>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) files: Files,
    /// The version of the probe of `app`. A bad one asks [`WRONG_PORT`].
    pub(super) probe: Version,
    /// The host that has left the group.
    pub(super) without: Option<HostName>,
}

impl Release {
    pub(super) fn first() -> Release {
        Release {
            files: ["unit", "conf", "env"].map(|name| (name, Version::FIRST)).into(),
            probe: Version::FIRST,
            without: None,
        }
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &Version> {
        self.files.values().chain([&self.probe])
    }
}

pub(super) struct HostProgram {
    pub(super) graph: Arc<Graph>,
    pub(super) backends: Backends,
    pub(super) other_exports: BTreeSet<Address>,
}

pub(super) fn address(from: &HostName, name: &str) -> Address {
    Address {
        channel: "default".into(),
        kind: "value".into(),
        from: from.clone(),
        name: name.into(),
    }
}

pub(super) fn export(from: &HostName, name: &str, number: usize) -> Arc<Export> {
    Arc::new(Export {
        address: address(from, name),
        content: Content::Fields(Fields::from([("any", Value::Str(number.to_string()))])),
        revision: number as i64,
        labels: BTreeMap::new(),
        to: HostSelector::everybody(),
    })
}

fn text(shape: Shape, release: &Release, host: &HostName) -> String {
    if release.without.as_ref() == Some(host) {
        return "graph: g\nresources: {noop: [{name: undo}]}\n".to_owned();
    }
    let app = shape.app();
    let port = release.files["unit"].number;
    let probe = |name: &str, port: usize, Version { number, quality }| {
        let port = if quality == Quality::Bad { WRONG_PORT + number } else { port };
        let times = format!("every: 1s, timeout: {PROBE_TIMEOUT}, check_timeout: {number}s");
        format!("{{name: {name}, port: {port}, {times}}}")
    };
    let lock = |name: &str| {
        if name == "app" && shape.has_default_lock {
            String::new()
        } else {
            format!(", lock: {name}")
        }
    };
    let command =
        |name: &str| format!("{{name: {name}, cmd: 'true', refreshonly: true{}}}", lock(name));

    let mut files = Vec::new();
    let mut edges = vec![edge(app, "probe[app]", false)];
    for (name, version) in &release.files {
        if *name == "conf" && shape.gathers_conf {
            continue;
        }
        let folder = if *name == "unit" { "/etc/systemd/system/app.service.d" } else { "/srv" };
        let own = if shape.has_template { host.as_str() } else { "" };
        let number = version.number;
        files.push(format!(
            "{{name: {name}, path: {folder}/{name}.conf, content: '{number} {own}'}}"
        ));
        edges.push(edge(&format!("file[{name}]"), app, true));
    }

    let mut units = Vec::new();
    let mut commands = Vec::new();
    let mut probes = vec![probe("app", port, release.probe)];
    let mut values = Vec::new();
    if shape.has_primary {
        let terms = "primary: 'probe[role]', switchover: hand-over";
        units.push(format!("{{name: app{}, {terms}}}", lock("app")));
        probes.push(probe("role", port, Version::FIRST));
        edges.push(edge(app, "probe[role]", false));
        values.push("{name: primary, any: '1', export: {while: 'probe[role]'}}".to_owned());
    } else if shape.can_reload {
        units.push(format!("{{name: app{}}}", lock("app")));
    } else {
        commands.push(command("app"));
    }
    if shape.has_side {
        commands.push(command("side"));
        probes.push(probe("side", 1, Version::FIRST));
        edges.push(edge("file[env]", "exec[side]", true));
        edges.push(edge("exec[side]", "probe[side]", false));
    }
    if shape.has_migration {
        commands.push(command("migrate"));
        edges.push(edge("file[unit]", "exec[migrate]", true));
        edges.push(edge("exec[migrate]", app, false));
    }
    if !shape.is_clustered {
        let terms = format!("while: 'probe[app]', service: '{app}', drain: 6s");
        values.push(format!("{{name: backend, any: '{port}', export: {{{terms}}}}}"));
    }

    let mut text = "graph: g\nresources:\n".to_owned();
    let kinds =
        [("file", files), ("svc", units), ("exec", commands), ("probe", probes), ("value", values)];
    for (kind, all) in kinds.iter().filter(|(_, all)| !all.is_empty()) {
        text += &format!("  {kind}: [{}]\n", all.join(", "));
    }
    text += &format!("edges: [{}]\n", edges.join(", "));
    let template = if shape.gathers_conf { release.files["conf"].number } else { 0 };
    text + &DATABASE_RULE.replace("APP", app).replace("TEMPLATE", &template.to_string())
}

fn edge(from: &str, to: &str, notify: bool) -> String {
    let [from, to] = [from, to].map(|id| {
        let (kind, name) = id.trim_end_matches(']').split_once('[').expect("a kind and a name");
        format!("{{kind: {kind}, name: {name}}}")
    });
    format!("{{from: {from}, to: {to}, notify: {notify}}}")
}

/// Compiling takes longer than simulating, and most seeds have the same few sites.
pub(super) fn compile(
    shape: Shape,
    release: &Release,
    host: &HostName,
    database: usize,
    templates: &KeptTemplates,
) -> Rc<HostProgram> {
    type Key = (String, HostName, usize, String);
    thread_local!(static CACHE: RefCell<BTreeMap<Key, Rc<HostProgram>>> = RefCell::default());

    let text = text(shape, release, host);
    CACHE.with_borrow_mut(|cache| {
        if cache.len() > CACHE_MAX {
            cache.clear();
        }
        let entry = cache.entry((text.clone(), host.clone(), database, format!("{templates:?}")));
        entry.or_insert_with(|| Rc::new(compile_text(&text, host, database, templates))).clone()
    })
}

fn compile_text(
    text: &str,
    host: &HostName,
    database: usize,
    templates: &KeptTemplates,
) -> HostProgram {
    thread_local!(static PROGRAMS: RefCell<BTreeMap<String, Arc<Program>>> = RefCell::default());
    let parse = || {
        let (program, mistakes) = quorate_site::yaml::parse(text);
        Arc::new(program.unwrap_or_else(|| panic!("{text}{mistakes:?}")))
    };
    let program =
        PROGRAMS.with_borrow_mut(|all| all.entry(text.to_owned()).or_insert_with(parse).clone());
    let me = ThisHost::new(host.clone());
    let exports = [export(&HostName::parse("db").expect("a host name"), "db", database)];
    let site = Arc::default();
    let input = Input {
        program: &program,
        version: 0,
        me: &me,
        operator_settings: &site,
        exports: &exports,
        known: KnownExports::default(),
        overrides: &Overrides::default(),
    };
    let mut planner = Planner::default();
    planner.keep_templates(templates.clone());
    let graph =
        planner.step(std::time::Duration::ZERO, input).expect("the site has no cycle").graph;
    let (backends, other_exports) = backends::declared(&program, &me, &graph);
    HostProgram { graph, backends, other_exports }
}
