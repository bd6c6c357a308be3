//! Tests of the collector. Most tests define exports and collect rules, and check the result on the
//! host lb1.

use std::collections::BTreeMap;
use std::time::Duration;

use super::outcome::ReasonCode;
use super::*;
use crate::exports::operator_settings::policy::PolicyRule;
use crate::exports::{Address, Content, DEFAULT_CHANNEL, HostInfo, Policy};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{HostSelector, Value};
use quorate_kinds::builtin::file::result_path;
use quorate_site::yaml;
use quorate_template::CollectRule;

mod conflicts;
mod deselecting;
mod each_kind;
mod exporting;
mod guards;
mod large_lists;
mod mgmt_rules;
mod model;
mod order;
mod over_time;
mod overrides;
mod purge_during_hold;
mod security;
mod selection;

thread_local! {
    /// How many rules and policies were compiled in this thread.
    pub(super) static COMPILED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Runs one step of a new collector. `rules` replaces the collect rules of `program`.
pub(in crate::exports) fn run(
    exports: &[Arc<Export>],
    rules: &[CollectRule],
    me: &HostName,
    program: &Program,
    applied: &[Collected],
) -> Collection {
    let program = Arc::new(Program { collect: rules.to_vec(), ..program.clone() });
    let (me, site) = (ThisHost::new(me.clone()), Arc::default());
    let input = Input { applied, ..Input::new(&program, &me, &site, exports) };
    Collector::default().step(Duration::ZERO, input)
}

fn host(name: &str) -> HostName {
    HostName::parse(name).unwrap()
}

fn value(text: &str) -> Value {
    match text {
        "true" => Value::Bool(true),
        _ => Value::Str(text.to_owned()),
    }
}

/// Builds an export whose fields are the pairs in `given`. It uses the default channel and is meant
/// for all hosts.
fn export(from: &str, id: &str, labels: &[(&str, &str)], given: &[(&str, &str)]) -> Export {
    let (kind, name) = id.trim_end_matches(']').split_once('[').unwrap();
    let address = Address {
        channel: DEFAULT_CHANNEL.to_owned(),
        kind: kind.to_owned(),
        from: host(from),
        name: name.to_owned(),
    };
    let pairs = given.iter().map(|(name, text)| ((*name).to_owned(), value(text)));
    Export {
        address,
        content: Content::Fields(pairs.collect()),
        revision: 1,
        labels: labels.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
        to: HostSelector::everybody(),
    }
}

/// An exported file with this path.
fn file(from: &str, name: &str, path: &str) -> Export {
    export(from, &format!("file[{name}]"), &[], &[("path", path)])
}

/// The input of a test: exports, rules and the operator's settings.
struct Try {
    exports: Vec<Export>,
    program: Arc<Program>,
    version: u64,
    previous: Vec<Collected>,
    me: ThisHost,
    hosts: BTreeMap<HostName, HostInfo>,
    policy: Policy,
    proved: Option<i64>,
}

/// Parses a graph file that consists of `graph: site` and `rest`. Panics if the file is invalid.
fn program(rest: &str) -> Program {
    let (program, found) = yaml::parse(&format!("graph: site\n{rest}"));
    program.unwrap_or_else(|| panic!("{rest}: {found:?}"))
}

/// Parses a graph file that must be invalid, and returns the error messages.
fn mistakes(rest: &str) -> Vec<String> {
    let (program, found) = yaml::parse(&format!("graph: site\n{rest}"));
    assert!(program.is_none(), "{rest} was accepted");
    found.into_iter().filter(|one| one.is_error()).map(|one| one.message).collect()
}

/// Creates the input of a test from these exports and rules. Each rule is a YAML map in flow style.
/// The rules select `file` exports and allow any path.
fn files(exports: Vec<Export>, rules: &[&str]) -> Try {
    let lines: String =
        rules.iter().map(|rule| format!("- {{kind: file, within: /, {rule}}}\n")).collect();
    site(exports, &format!("collect:\n{lines}"))
}

fn site(exports: Vec<Export>, rest: &str) -> Try {
    Try {
        exports,
        program: Arc::new(program(rest)),
        version: 0,
        previous: Vec::new(),
        me: ThisHost::new(host("lb1")),
        hosts: BTreeMap::new(),
        policy: Policy::Absent,
        proved: None,
    }
}

impl Try {
    fn edit(&mut self, program: Arc<Program>) {
        self.program = program;
        self.version += 1;
    }

    fn input<'a>(
        &'a self,
        site: &'a Arc<OperatorSettings>,
        exports: &'a [Arc<Export>],
    ) -> Input<'a> {
        Input { version: self.version, ..Input::new(&self.program, &self.me, site, exports) }
    }

    fn site(&self) -> Arc<OperatorSettings> {
        let (hosts, policy) = (self.hosts.clone(), self.policy.clone());
        Arc::new(OperatorSettings {
            complete: true,
            hosts,
            policy,
            proved: self.proved,
            ..OperatorSettings::default()
        })
    }

    /// Creates a collector, runs one step on all exports of this test, and returns the result.
    fn run(&self) -> Collection {
        let exports: Vec<Arc<Export>> = self.exports.iter().cloned().map(Arc::new).collect();
        self.step(&mut Collector::default(), 0, &exports)
    }

    /// Runs one step of the collector, with the clock set to `millis` milliseconds. The collector
    /// assumes that `exports` lists all existing exports.
    fn step(&self, collector: &mut Collector, millis: u64, exports: &[Arc<Export>]) -> Collection {
        let site = self.site();
        let known = KnownExports { is_complete: true, was_complete: true };
        let input = self.input(&site, exports);
        let input = Input { known, applied: &self.previous, ..input };
        collector.step(Duration::from_millis(millis), input)
    }

    fn explain(&self, name: &str) -> trace::Explained {
        let exports: Vec<Arc<Export>> = self.exports.iter().cloned().map(Arc::new).collect();
        let site = self.site();
        let input = self.input(&site, &exports);
        let all = trace::explain(Input { applied: &self.previous, ..input }, &[]);
        all.into_iter().find(|one| one.name == name).unwrap()
    }
}

fn ids(collection: &Collection) -> Vec<String> {
    collection.resources.iter().map(|one| one.id.to_string()).collect()
}

fn names(collection: &Collection) -> Vec<&str> {
    collection.resources.iter().map(|one| one.id.name()).collect()
}

/// The resource ID and the path of each collected file.
fn places(collection: &Collection) -> Vec<(String, String)> {
    let path = |one: &Collected| result_path(one.id.name(), &one.fields);
    collection.resources.iter().map(|one| (one.id.to_string(), path(one))).collect()
}

/// One file and five directories, exported by one host.
fn superposition() -> Vec<Export> {
    let mut all = vec![file("h1", "filea", "/tmp/mgmtA/fA")];
    for letter in ["a", "b", "c", "d", "e"] {
        let path = format!("/tmp/mgmt{}/", letter.to_uppercase());
        let given = [("path", path.as_str()), ("state", "exists")];
        all.push(export("h1", &format!("file[dir_{letter}]"), &[], &given));
    }
    all
}
