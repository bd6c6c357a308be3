//! Tests for [`Roster`], an agent's list of the exports of online hosts. A host's exports must
//! appear in the list only after all of those exports have arrived. The order in which changes
//! arrive must not matter.

use proptest::prelude::*;

use super::*;
use crate::exports::Content;
use crate::exports::records::host::Session;
use crate::exports::records::record::{Life, Record};
use crate::exports::records::set_sum::Sum;
use quorate_base::spec::{Fields, Value};

fn host(name: &str) -> HostName {
    HostName::parse(name).unwrap()
}

fn entry(key: String, value: Vec<u8>, revision: i64) -> Entry {
    Entry { key, value, revision, lease: None }
}

fn address(from: &str, name: &str) -> Address {
    Address { channel: "default".into(), kind: "file".into(), from: host(from), name: name.into() }
}

fn record(from: &str, name: &str, generation: u64, life: Life) -> Entry {
    let fields = Fields::from([("n".to_owned(), Value::Int(generation as i64))]);
    let (labels, to) = (BTreeMap::new(), quorate_base::spec::HostSelector::everybody());
    let record = Record { generation, session: "s".into(), life, fields, labels, to, seal: None };
    entry(keys::record(&address(from, name)), record::encode("file", &record), 1)
}

fn publisher(from: &str, session: &str, generation: u64) -> Entry {
    entry(keys::publisher(&host(from)), publishing(session, generation), 1)
}

fn publishing(session: &str, generation: u64) -> Vec<u8> {
    let session =
        Session { instance: "i".into(), run: "r".into(), session: session.into(), at: None };
    Publisher::new(&session, generation).encode()
}

fn presence(from: &str, session: &str) -> Entry {
    entry(keys::presence(&host(from)), Presence::new("i", session).encode(), 1)
}

fn put(entry: Entry) -> Change {
    Change::Put(entry)
}

fn names(roster: &Roster) -> Vec<String> {
    let name = |export: &Arc<Export>| format!("{}:{}", export.address.from, export.address.name);
    roster.exports().iter().map(name).collect()
}

fn session(generation: u64, names: &[&str]) -> Vec<Change> {
    let mut changes = vec![put(publisher("h1", "s", generation))];
    changes.extend(names.iter().map(|name| put(record("h1", name, generation, Life::Session))));
    changes
}

#[test]
fn session_exports_are_live_while_host_is_present() {
    let mut roster = Roster::default();
    assert!(!roster.apply(session(1, &["a", "b"])), "nobody is present");
    assert!(roster.apply(vec![put(presence("h1", "s"))]));
    assert_eq!(names(&roster), ["h1:a", "h1:b"]);
    assert!(!roster.apply(vec![put(presence("h1", "s"))]), "a restart within the lease");
    assert!(roster.apply(vec![Change::Delete { key: keys::presence(&host("h1")) }]));
    assert_eq!(names(&roster), [""; 0]);
}

#[test]
fn records_of_earlier_session_wait_for_their_publisher() {
    let mut roster = Roster::default();
    roster.apply(session(1, &["old"]));
    assert!(!roster.apply(vec![put(presence("h1", "next"))]), "its set is not published yet");
    let changes = vec![
        put(publisher("h1", "next", 2)),
        put(record("h1", "new", 2, Life::Session)),
        Change::Delete { key: keys::record(&address("h1", "old")) },
    ];
    assert!(roster.apply(changes));
    assert_eq!(names(&roster), ["h1:new"]);
}

#[test]
fn permanent_exports_outlive_presence() {
    let mut roster = Roster::default();
    let forever = put(record("h1", "a", 1, Life::Permanent));
    assert!(roster.apply(vec![put(publisher("h1", "s", 1)), forever]));
    assert_eq!(names(&roster), ["h1:a"]);
}

#[test]
fn incomplete_set_keeps_previous_one() {
    let mut roster = Roster::default();
    roster.apply(vec![put(presence("h1", "s"))]);
    roster.apply(session(1, &["a", "b"]));
    assert!(!roster.apply(vec![put(record("h1", "c", 2, Life::Session))]));
    assert!(!roster.apply(vec![Change::Delete { key: keys::record(&address("h1", "a")) }]));
    assert_eq!(names(&roster), ["h1:a", "h1:b"]);
    assert!(roster.apply(vec![put(publisher("h1", "s", 2))]));
    assert_eq!(names(&roster), ["h1:b", "h1:c"]);
    roster.apply(vec![put(record("h1", "d", 3, Life::Session))]);
    assert!(roster.apply(vec![Change::Delete { key: keys::presence(&host("h1")) }]));
    assert_eq!(
        names(&roster),
        [""; 0],
        "exports expire even if their host dies while it publishes"
    );
}

#[test]
fn unreadable_record_is_listed_beside_good_ones() {
    let mut roster = Roster::default();
    roster.apply(vec![put(presence("h1", "s"))]);
    roster.apply(session(1, &["a"]));
    let key = keys::record(&address("h1", "bad"));
    assert!(roster.apply(vec![put(entry(key, b"\xff".to_vec(), 7))]));
    assert_eq!(names(&roster), ["h1:a", "h1:bad"]);
    assert!(matches!(roster.exports()[1].content, Content::Broken(_)));
}

#[test]
fn full_read_removes_missing_records_below_its_prefix() {
    let mut roster = Roster::default();
    roster.apply(vec![put(presence("h1", "s"))]);
    roster.apply(session(1, &["a", "b"]));
    let entries = vec![publisher("h1", "s", 1), record("h1", "b", 1, Life::Session)];
    let snapshot = Snapshot { entries, revision: 9 };
    assert!(roster.replace(&keys::exports_prefix(), snapshot.clone()));
    assert_eq!(names(&roster), ["h1:b"], "the presence is not below that prefix");
    assert!(!roster.replace(&keys::exports_prefix(), snapshot), "nothing differs");
    assert!(roster.replace(&keys::presence_prefix(), Snapshot::default()));
    assert_eq!(names(&roster), [""; 0]);
}

#[test]
fn host_without_records_is_forgotten() {
    let mut roster = Roster::default();
    roster.apply(vec![put(presence("h1", "s"))]);
    roster.apply(session(1, &["a"]));
    roster.replace("", Snapshot::default());
    assert!(roster.hosts.is_empty() && roster.live_exports.is_empty());
}

/// A key and its values over time. The last value is `None` if the key is deleted in the end.
type History = (String, Vec<Option<Vec<u8>>>);

fn any_history() -> impl Strategy<Value = Vec<History>> {
    let from = || prop_oneof![Just("h1"), Just("h2"), Just("h10")];
    let name = prop_oneof![Just("a"), Just("b"), Just("/c")];
    // Give each export record a version (generation) from 1 to 4. A host announces its latest
    // complete version in its publisher record, and the roster ignores newer exports. Hosts h1 and
    // h2 eventually announce version 5 (see below), which covers all their exports.
    let value = (1..5u64, any::<bool>(), 0..8u8).prop_map(|(generation, permanent, odd)| {
        let life = if permanent { Life::Permanent } else { Life::Session };
        match odd {
            0 => b"garbage".to_vec(),
            _ => record("h1", "a", generation, life).value,
        }
    });
    let records = prop::collection::btree_map(
        (from(), name),
        prop::collection::vec(prop::option::of(value), 1..4),
        0..6,
    );
    let session = prop_oneof![Just("s"), Just("t")];
    let presences = prop::collection::btree_map(
        from(),
        prop::collection::vec(prop::option::of(session), 1..4),
        0..3,
    );
    (records, presences).prop_map(|(records, presences)| {
        let mut all: Vec<History> = records
            .into_iter()
            .map(|((from, name), values)| (keys::record(&address(from, name)), values))
            .collect();
        for (from, sessions) in presences {
            let values = sessions
                .into_iter()
                .map(|session| session.map(|session| Presence::new("i", session).encode()))
                .collect();
            all.push((keys::presence(&host(from)), values));
        }
        for from in ["h1", "h2"] {
            let values = [1, 3, 5].map(|at| Some(publishing("s", at))).to_vec();
            all.push((keys::publisher(&host(from)), values));
        }
        all
    })
}

/// Replays the changes of all keys. The changes of one key keep their order. `mix` decides how the
/// changes of different keys are interleaved.
fn play(histories: &[History], mix: &[usize], batch: usize) -> (Roster, Snapshot) {
    let mut roster = Roster::default();
    let mut store = BTreeMap::new();
    let mut next = vec![0; histories.len()];
    let mut changes = Vec::new();
    let rest = (0..histories.len()).flat_map(|at| std::iter::repeat_n(at, histories[at].1.len()));
    for at in mix.iter().map(|at| at % histories.len()).chain(rest) {
        let (key, values) = &histories[at];
        let Some(value) = values.get(next[at]) else { continue };
        next[at] += 1;
        // Count the revisions separately for each key. The revision of a change then does not
        // depend on how the keys are interleaved.
        changes.push(match value.clone() {
            Some(value) => {
                let entry = entry(key.clone(), value, next[at] as i64);
                store.insert(key.clone(), entry.clone());
                Change::Put(entry)
            }
            None => {
                store.remove(key);
                Change::Delete { key: key.clone() }
            }
        });
        if changes.len() >= batch {
            roster.apply(std::mem::take(&mut changes));
        }
    }
    roster.apply(changes);
    (roster, Snapshot { entries: store.into_values().collect(), revision: 1 })
}

/// The exports in `roster`, except those of h10.
///
/// A host writes a publisher record to mark its exports as complete. The host h10 never writes that
/// record. For h10, the roster's result can therefore depend on the order in which the changes
/// arrive.
fn settled(roster: &Roster) -> Vec<Arc<Export>> {
    let all = roster.exports();
    all.iter().filter(|export| export.address.from != host("h10")).cloned().collect()
}

proptest! {
    #[test]
    fn changes_in_any_order_equal_a_full_read(
        histories in any_history(),
        mix in prop::collection::vec(0..32usize, 0..40),
        batch in 1..6usize,
    ) {
        let (played, snapshot) = play(&histories, &mix, batch);
        let mut read = Roster::default();
        read.replace("", snapshot);
        prop_assert_eq!(settled(&played), settled(&read));
        // One roster (`played`) received the changes step by step. The other roster (`read`) loaded
        // a single snapshot. Both rosters must have the same digest and the same host lists.
        prop_assert_eq!(played.digest(), read.digest());
        prop_assert_eq!(played.present_hosts(), read.present_hosts());
        prop_assert!(played.incomplete_hosts().eq(read.incomplete_hosts()));
    }

    #[test]
    fn change_is_reported_only_if_exports_differ(
        histories in any_history(),
        mix in prop::collection::vec(0..32usize, 0..40),
    ) {
        let mut roster = Roster::default();
        let mut next = vec![0; histories.len()];
        for at in mix.iter().map(|at| at % histories.len()) {
            let (key, values) = &histories[at];
            let Some(value) = values.get(next[at]) else { continue };
            next[at] += 1;
            let before = roster.exports();
            let change = match value.clone() {
                Some(value) => Change::Put(entry(key.clone(), value, next[at] as i64)),
                None => Change::Delete { key: key.clone() },
            };
            let differs = roster.apply(vec![change]);
            prop_assert_eq!(differs, before != roster.exports());
            let changed = roster.take_changes();
            let after = roster.exports();
            for export in before.iter().chain(after.iter()) {
                let is_same = before.contains(export) && after.contains(export);
                prop_assert!(is_same || changed.contains(&export.address));
            }
        }
    }
}

fn summed(from: &str, generation: u64, names: &[&str]) -> Entry {
    let session = Session { instance: "i".into(), run: "r".into(), session: "s".into(), at: None };
    let mut sum = Sum::default();
    for name in names {
        let known = record(from, name, generation, Life::Session);
        let digest = record::decode("file", &known.value).digest.unwrap();
        sum.add(Sum::of(name, Life::Session, &digest));
    }
    let sets = BTreeMap::from([("default/file".to_owned(), sum.text())]);
    let said = Publisher::new(&session, generation).with_sets(names.len(), sets);
    entry(keys::publisher(&host(from)), said.encode(), 1)
}

#[test]
fn set_with_wrong_sum_keeps_previous_one() {
    let mut roster = Roster::default();
    let one = |name| put(record("h1", name, 1, Life::Session));
    roster.apply(vec![put(presence("h1", "s")), put(summed("h1", 1, &["a", "b"])), one("a")]);
    assert_eq!(names(&roster), [""; 0]);
    assert!(roster.apply(vec![one("b")]));
    assert_eq!(names(&roster), ["h1:a", "h1:b"]);
    assert!(
        !roster.apply(vec![put(summed("h1", 1, &["b", "c"]))]),
        "the publisher record came first"
    );
    assert!(!roster.apply(vec![one("c")]));
    assert!(roster.apply(vec![Change::Delete { key: keys::record(&address("h1", "a")) }]));
    assert_eq!(names(&roster), ["h1:b", "h1:c"]);
}

#[test]
fn incomplete_set_of_absent_host_is_taken_only_on_request() {
    let mut roster = Roster::default();
    let forever = put(record("h1", "a", 1, Life::Permanent));
    roster.apply(vec![put(summed("h1", 1, &["a", "b"])), forever]);
    let open: Vec<(String, bool)> =
        roster.incomplete_hosts().map(|(host, present)| (host.to_string(), present)).collect();
    assert_eq!(open, [("h1".to_owned(), false)]);
    assert_eq!(names(&roster), [""; 0]);
    assert!(roster.stop_waiting_for(&host("h1")));
    assert_eq!(names(&roster), ["h1:a"]);
    assert_eq!(roster.incomplete_hosts().count(), 0);
}

#[test]
fn only_followed_topics_are_listed() {
    let mut roster = Roster::default();
    roster.follow(BTreeSet::from([ExportTopic::new("default", "kv")]));
    assert!(!roster.apply(vec![put(presence("h1", "s")), put(summed("h1", 1, &["a"]))]));
    assert_eq!(roster.incomplete_hosts().count(), 0, "files are not followed");
    roster.follow(BTreeSet::from([ExportTopic::new("default", "file")]));
    assert_eq!(roster.incomplete_hosts().count(), 1);
    assert!(roster.apply(vec![put(record("h1", "a", 1, Life::Session))]));
    assert_eq!(names(&roster), ["h1:a"]);
    assert!(roster.follow(BTreeSet::new()));
    assert_eq!(names(&roster), [""; 0]);
}
