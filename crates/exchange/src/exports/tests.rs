//! Tests an export from end to end: one host publishes it to the store, and another host collects
//! it. Unrelated data in the store must not affect the result.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::collector::tests::run;
use super::publish::plan::{StoredExports, plan};
use super::publish::wanted::WantedExport;
use super::records::host::{Presence, Publisher, Session};
use super::records::keys;
use super::records::record::{self, Life, Record};
use super::roster::Roster;
use super::*;
use quorate_base::diag::Span;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, Value};
use quorate_base::store::{Change, Entry, Op};
use quorate_engine::graph::Program;
use quorate_template::CollectRule;

fn host(name: &str) -> HostName {
    HostName::parse(name).unwrap()
}

fn entry(key: String, value: Vec<u8>) -> Change {
    Change::Put(Entry { key, value, revision: 1, lease: None })
}

fn file(name: &str, path: &str) -> WantedExport {
    let fields = [("path", path), ("content", "i am it")]
        .map(|(name, text)| (name.to_owned(), Value::Str(text.to_owned())));
    WantedExport::plain(DEFAULT_CHANNEL, "file", name, fields.into_iter().collect())
}

/// The content of the store after `from` has published these exports.
fn published(from: &str, exports: &[WantedExport]) -> Vec<Change> {
    let session = Session { instance: "i".into(), run: "r".into(), session: "s".into(), at: None };
    let plan = plan(&host(from), &StoredExports::default(), exports, &session);
    let mut changes = vec![entry(keys::presence(&host(from)), Presence::new("i", "s").encode())];
    for op in plan.txns.into_iter().flat_map(|txn| txn.then) {
        match op {
            Op::Put { key, value, .. } => changes.push(entry(key, value)),
            Op::Delete { key } => changes.push(Change::Delete { key }),
        }
    }
    changes
}

fn collected(roster: &Roster, pattern: Option<&str>) -> Collection {
    let rule = CollectRule::Mgmt {
        kind: "file".to_owned(),
        pattern: pattern.map(str::to_owned),
        span: Span::default(),
    };
    run(&roster.exports(), &[rule], &host("lb1"), &Program::default(), &[])
}

#[test]
fn name_with_slash_is_collected_unchanged() {
    let mut roster = Roster::default();
    let changes = published("h1", &[file("/tmp/x", "/tmp/x")]);
    let keys: Vec<&str> = changes
        .iter()
        .filter_map(|change| match change {
            Change::Put(entry) => Some(entry.key.as_str()),
            Change::Delete { .. } => None,
        })
        .collect();
    assert!(keys.contains(&"/quorate/1/x/default/file/h1/%2Ftmp%2Fx"), "{keys:?}");
    roster.apply(changes);
    let collection = collected(&roster, None);
    assert_eq!(collection.messages, [""; 0]);
    assert_eq!(collection.resources[0].id, ResourceId::new("file", "/tmp/x"));
    assert_eq!(collection.resources[0].from, [host("h1")]);
}

/// Generates random store changes whose keys and values resemble export records.
fn any_garbage() -> impl Strategy<Value = Change> {
    let key = prop_oneof![
        "/quorate/1/x/default/file/(bad|h[1-3]|-)/[a-z%2F.]{0,5}",
        "/quorate/1/(x|xo|s)(/[a-z]{0,4}){0,5}",
        "(?s).{0,30}",
    ];
    let bytes = prop_oneof![
        prop::collection::vec(any::<u8>(), 0..60),
        "\\{\"v\":[0-9]{1,3}(,\"gen\":[0-9]{1,20})?\\}".prop_map(String::into_bytes),
        (0..9u64).prop_map(|generation| {
            let fields = Fields::from([("path".to_owned(), Value::Str("/etc/x".to_owned()))]);
            let life = Life::Permanent;
            record::encode(
                "file",
                &Record {
                    generation,
                    session: "x".into(),
                    life,
                    fields,
                    labels: BTreeMap::new(),
                    to: quorate_base::spec::HostSelector::everybody(),
                    seal: None,
                },
            )
        }),
        (0..9u64).prop_map(|generation| {
            let session =
                Session { instance: "x".into(), run: "x".into(), session: "x".into(), at: None };
            Publisher::new(&session, generation).encode()
        }),
    ];
    prop_oneof![
        5 => (key.clone(), bytes).prop_map(|(key, bytes)| entry(key, bytes)),
        1 => key.prop_map(|key| Change::Delete { key }),
    ]
}

proptest! {
    #[test]
    fn garbage_in_store_never_stops_a_good_exporter(
        garbage in prop::collection::vec(any_garbage(), 0..30),
        at in 0..30usize,
        pattern in prop::option::of(Just("/srv/")),
    ) {
        let good = published("good", &[file("kept", "/good/kept"), file("/good/b", "/good/b")]);
        let mut alone = Roster::default();
        alone.apply(good.clone());
        let wanted = collected(&alone, pattern).resources;
        prop_assert_eq!(wanted.len(), 2);
        let mut roster = Roster::default();
        for (number, change) in garbage.into_iter().enumerate() {
            if number == at {
                roster.apply(good.clone());
            }
            roster.apply(vec![change]);
        }
        roster.apply(good);
        let collection = collected(&roster, pattern);
        for one in &wanted {
            prop_assert!(collection.resources.contains(one), "{:?}", collection.messages);
        }
    }
}
