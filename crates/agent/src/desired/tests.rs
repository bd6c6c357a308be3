//! Tests the order of effects, and what a rejected or waiting version leaves untouched.

use std::path::Path;

use super::*;
use crate::graph_file::read::change_to;
use crate::graph_file::site::{LoadedSite, Secrets};
use quorate_base::ident::HostName;
use quorate_base::spec::{Fields, HostSelector, Value};
use quorate_engine::scheduler;
use quorate_exchange::deploys::{DeployedFiles, Directory, SourceFile};
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::{Address, Content, DEFAULT_CHANNEL, Export, HostInfo};
use quorate_kinds::ledger::history::History;
use quorate_site::expand::{Roles, Source};
use quorate_site::mcl::{Answer, Query};
use quorate_template::matching::ThisHost;

const PLAIN: &str = "graph: g\nresources:\n  file:\n  - {name: /a, content: one}\n";
const TWICE_FOR_WEB: &str = "  - {name: /a, hosts: {labels: {role: web}}}\n";
const RULE: &str = "collect: [{rule: r, kind: file, into: /in/, gone: remove, allow: [remove]}]\n";

fn host(name: &str) -> HostName {
    HostName::parse(name).unwrap()
}

/// A host with the role `web` that has no deploy yet.
fn undecided() -> Desired {
    let options = Options { follows_deploys: true, has_lasting_store: true, ..Options::default() };
    let inputs = Inputs::new(options, ThisHost::new(host("h1")), Arc::default());
    let mut desired = Desired::new(ParsedFile::empty(), inputs, Memory::default());
    set_role(&mut desired, "web");
    desired
}

fn running(text: &str) -> Desired {
    let mut desired = undecided();
    offer(&mut desired, text);
    assert!(effects(&mut desired).contains(&"accepted"));
    desired
}

fn set_role(desired: &mut Desired, role: &str) {
    let info = HostInfo { labels: [("role".into(), role.into())].into(), ..HostInfo::default() };
    let hosts = [(host("h1"), info)].into();
    desired.set_operator_settings(Arc::new(OperatorSettings {
        complete: true,
        hosts,
        ..OperatorSettings::default()
    }));
}

fn offer(desired: &mut Desired, text: &str) {
    desired
        .offer_source(change_to(Path::new("/g.yaml"), text.to_owned(), desired.source()).unwrap());
}

/// Offers a program in mcl that reads the file at `path`.
fn offer_reader(desired: &mut Desired, path: &str) {
    let text = format!("import \"os\"\nfile \"/copy\" {{ content => os.readfile({path:?}) }}");
    let files = deployed("main.mcl", &text);
    offer_site(desired, Source::read_mcl("g", Some("main.mcl"), files).unwrap().source.unwrap());
}

fn deployed(path: &str, text: &str) -> Arc<DeployedFiles> {
    let file = SourceFile { path: path.into(), executable: false, bytes: text.into() };
    let directory = Directory::new(vec![file]).unwrap();
    Arc::new(DeployedFiles::new(directory, Box::new(|_, path| Ok(path.into()))))
}

fn offer_site(desired: &mut Desired, source: Source) {
    let site = LoadedSite::new(source.into(), Secrets::Decrypted(Arc::default()), Vec::new());
    desired.offer_source(FileChange::Whole(ParsedFile::of_site(site), String::new()));
}

fn answer(desired: &mut Desired, path: &str) {
    let mut answers = Answers::clone(&desired.inputs.answers);
    answers.insert(Query::File(path.into()), Answer::Value(path.into()));
    desired.set_answers(Arc::new(answers));
}

fn one_export() -> ExportsView {
    let address = Address {
        channel: DEFAULT_CHANNEL.into(),
        kind: "file".into(),
        from: host("h2"),
        name: "/b".into(),
    };
    let slots = [address.topic()].into();
    let content = Content::Fields(Fields::from([("content", Value::Str("x".into()))]));
    let export = Export {
        address,
        content,
        revision: 1,
        labels: Default::default(),
        to: HostSelector::everybody(),
    };
    let exports = Arc::new(vec![Arc::new(export)]);
    ExportsView { state: StoreState::Live, known: true, exports, slots, ..ExportsView::default() }
}

fn effects(desired: &mut Desired) -> Vec<&'static str> {
    effects_at(desired, Duration::ZERO)
}

fn effects_at(desired: &mut Desired, now: Duration) -> Vec<&'static str> {
    let engine = Engine::new(scheduler::Options { converged_after: None });
    desired.handle_timers(now);
    let mut names = Vec::new();
    while let Some(effect) = desired.next_effect(now, &engine) {
        names.push(match effect {
            Effect::AwaitAnswers(_) => "await",
            Effect::Subscribe(_) => "subscribe",
            Effect::Save(file, _) => file.name(),
            Effect::Run(_) => "run",
            Effect::Publish(_) => "publish",
            Effect::Accepted => "accepted",
            Effect::Rejected(_) => "rejected",
            _ => continue,
        });
    }
    names
}

#[test]
fn nothing_is_published_before_the_first_deploy() {
    let mut desired = undecided();
    assert_eq!(effects(&mut desired), [""; 0]);
    offer(&mut desired, PLAIN);
    assert_eq!(effects(&mut desired), ["subscribe", "run", "accepted", "publish"]);
}

#[test]
fn host_withdraws_nothing_until_it_knows_its_deploy() {
    let mut desired = undecided();
    let engine = Engine::new(scheduler::Options { converged_after: None });
    for (is_fallback, expected) in [(true, vec![WantedExport::all_others()]), (false, Vec::new())] {
        let mut nothing = ParsedFile::empty();
        nothing.history = Arc::new(History { is_fallback, ..History::default() });
        desired.offer_source(FileChange::Whole(nothing, String::new()));

        let mut published = None;
        while let Some(effect) = desired.next_effect(Duration::ZERO, &engine) {
            if let Effect::Publish(wanted) = effect {
                published = Some(wanted);
            }
        }
        assert_eq!(published, Some(expected));
    }
}

#[test]
fn state_is_saved_before_the_graph_runs() {
    let mut desired = running(&format!("{PLAIN}{RULE}"));
    desired.set_exports(one_export());
    assert_eq!(effects(&mut desired), ["heard", "removes.json", "results.json", "run"]);
}

#[test]
fn failed_save_is_repeated_with_the_next_plan() {
    let mut desired = running(&format!("{PLAIN}{RULE}"));
    desired.note_unsaved(StateFile::Removals, None);
    desired.plan_again();
    assert_eq!(effects(&mut desired), ["removes.json", "run"]);
}

#[test]
fn rejected_file_leaves_the_active_version_untouched() {
    let mut desired = running(PLAIN);
    let source = desired.source().clone();
    offer(&mut desired, &format!("{PLAIN}{TWICE_FOR_WEB}{RULE}"));
    assert_eq!(effects(&mut desired), ["rejected"]);
    assert_eq!(desired.error().unwrap(), "file[/a] is declared twice for this host");
    assert!(Arc::ptr_eq(desired.source(), &source));
}

#[test]
fn rejected_file_runs_once_the_labels_suit_it() {
    let mut desired = running(PLAIN);
    offer(&mut desired, &format!("{PLAIN}{TWICE_FOR_WEB}"));
    assert_eq!(effects(&mut desired), ["rejected"]);
    set_role(&mut desired, "db");
    assert_eq!(effects(&mut desired), ["subscribe", "run", "accepted"]);
    assert_eq!(desired.error(), None);
}

#[test]
fn late_accepted_site_is_announced_before_its_graph_runs() {
    let mut desired = running(PLAIN);
    offer(&mut desired, &format!("{PLAIN}{TWICE_FOR_WEB}"));
    assert_eq!(effects(&mut desired), ["rejected"]);

    set_role(&mut desired, "db");
    let engine = Engine::new(scheduler::Options { converged_after: None });
    let mut following = std::iter::from_fn(|| desired.next_effect(Duration::ZERO, &engine));
    assert!(following.any(|effect| matches!(effect, Effect::NewSite)));
    assert!(following.any(|effect| matches!(effect, Effect::Run(_))));
}

/// A host whose new program lacks the answer for `/new`.
fn waiting_for_an_answer() -> Desired {
    let mut desired = undecided();
    answer(&mut desired, "/old");
    offer_reader(&mut desired, "/old");
    assert!(effects(&mut desired).contains(&"accepted"));
    offer_reader(&mut desired, "/new");
    assert_eq!(effects(&mut desired), ["await"]);
    desired
}

#[test]
fn new_role_replaces_the_old_one_when_it_has_its_answers() {
    let mut desired = waiting_for_an_answer();
    answer(&mut desired, "/new");
    assert_eq!(effects(&mut desired), ["run", "accepted"]);
    assert!(desired.inputs.queries.keys().eq([&Query::File("/new".into())]));
}

#[test]
fn new_role_waits_at_most_30_seconds_for_its_answers() {
    let mut desired = waiting_for_an_answer();
    assert_eq!(effects_at(&mut desired, Duration::from_secs(29)), [""; 0]);
    assert_eq!(effects_at(&mut desired, Duration::from_secs(30)), ["run", "accepted", "publish"]);
}

#[test]
fn purge_is_sure_once_exports_were_collected_by_the_same_rules() {
    let mut memory = Memory::default();
    assert!(memory.knows_collected_files(false, false), "there are no rules");
    assert!(!memory.knows_collected_files(true, false), "the state may be lost");
    memory.recall(StateFile::Heard, b"others\n").unwrap();
    assert!(memory.knows_collected_files(true, false));
    memory.recall(StateFile::Heard, b"others\n--collect\n").unwrap();
    assert!(memory.knows_collected_files(true, true));
    assert!(!memory.knows_collected_files(false, false), "--collect is missing");
}

#[test]
fn file_without_a_graph_publishes_nothing_after_a_start() {
    let text = format!("{PLAIN}  - {{name: /a, hosts: ['h*']}}\n");
    let Ok(FileChange::Whole(source, _)) =
        change_to(Path::new("/g.yaml"), text, &ParsedFile::empty())
    else {
        panic!("the file parses")
    };
    let inputs = Inputs::new(Options::default(), ThisHost::new(host("h1")), Arc::default());
    let mut desired = Desired::new(source, inputs, Memory::default());
    set_role(&mut desired, "web");
    assert_eq!(effects(&mut desired), [""; 0]);
    assert!(desired.error().is_some());
}

#[test]
fn fact_that_no_template_reads_causes_no_work() {
    let file = "{name: /a, content: '{{ me.facts.cpus | default(0) }}'}";
    let text = format!("language: 3\ngraph: g\nresources: {{file: [{file}]}}");
    let reading =
        Source::read("site.yaml", text.clone(), deployed("site.yaml", &text), Roles::Used);
    let mut desired = undecided();
    offer_site(&mut desired, reading.source.unwrap());
    assert!(effects(&mut desired).contains(&"accepted"));
    let facts = |json| Arc::new(Facts::from_json(&json));

    desired.set_facts(facts(serde_json::json!({"ip": "10.0.0.1"})));
    assert!(!desired.has_work());
    desired.set_facts(facts(serde_json::json!({"ip": "10.0.0.1", "cpus": 2})));
    assert!(effects(&mut desired).contains(&"run"));
}
