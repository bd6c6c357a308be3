//! Tests which hosts can decrypt sealed fields. Some tests cover forged exports. Other tests check
//! that no message reveals a secret.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::exports::collector::{Collector, Input, KnownExports, trace};
use crate::exports::records::record::{Decoded, Life, Record, decode, encode};
use crate::exports::{Collection, Content};
use quorate_site::yaml;

const SECRET: &str = "correct-horse";

fn host(name: &str) -> HostName {
    HostName::parse(name).unwrap()
}

fn key(seed: u8) -> PrivateKey {
    PrivateKey::parse(&format!("x25519-seed:{}", format!("{seed:02x}").repeat(32))).unwrap()
}

/// The public keys of the two test recipients: `key(1)` for the host `lb1`, and `key(2)` for `lb2`.
fn keys() -> Keys {
    let entry = |name: &str, seed| Entry {
        key: keys::seal_key(&host(name)),
        value: encode_key(seed),
        revision: 5,
        lease: None,
    };
    Keys::of(Snapshot { entries: vec![entry("lb1", 1), entry("lb2", 2)], revision: 5 })
}

fn encode_key(seed: u8) -> Vec<u8> {
    super::encode(&key(seed).public())
}

fn wanted(to: &[&str]) -> WantedExport {
    let text = |text: &str| Value::Str(text.to_owned());
    let fields = Fields::from([("content", text(SECRET)), ("path", text("/etc/app"))]);
    let names = BTreeSet::from(["content".to_owned()]);
    WantedExport {
        to: HostSelector::Names(to.iter().map(|name| (*name).to_owned()).collect()),
        sealing: Sealing::Wanted(names),
        ..WantedExport::plain("default", "file", "app", fields)
    }
}

fn sealed(export: &WantedExport) -> WantedExport {
    let (from, key, keys) = (host("web1"), key(9), keys());
    Sealer { host: &from, key: &key, keys: &keys, since: None, removed: &BTreeSet::new() }
        .seal(export)
}

/// Encodes a sealed export as a record and decodes it again, as a collecting host would.
fn published(export: &WantedExport) -> Decoded {
    let Sealing::Done(seal) = &export.sealing else { panic!("{:?}", export.sealing) };
    let record = Record {
        generation: 1,
        session: "s".to_owned(),
        life: Life::Session,
        fields: export.fields.clone(),
        labels: export.labels.clone(),
        to: export.to.clone(),
        seal: Some(seal.clone()),
    };
    decode("file", &encode("file", &record))
}

fn export(export: &WantedExport) -> Export {
    let Decoded { content, labels, to, .. } = published(export);
    Export { address: export.address(&host("web1")), content, revision: 1, labels, to }
}

fn me(name: &str, seed: Option<u8>) -> ThisHost {
    ThisHost { key: seed.map(key).map(Arc::new), ..ThisHost::new(host(name)) }
}

fn collect(me: &ThisHost, export: Export, rule: &str) -> Collection {
    let text = format!("graph: g\nresources: {{}}\ncollect:\n- {rule}\n");
    let (program, found) = yaml::parse(&text);
    let program = program.unwrap_or_else(|| panic!("{found:?}"));
    let (program, site, exports) = (Arc::new(program), Arc::default(), [Arc::new(export)]);
    Collector::default().step(Duration::ZERO, Input::new(&program, me, &site, &exports))
}

const RULE: &str = "{rule: r, kind: file, within: /}";

/// Asserts that the export is not applied, and returns the message with the reason.
fn refused(me: &ThisHost, export: Export) -> String {
    let collection = collect(me, export, RULE);
    assert!(collection.resources.is_empty());
    collection.messages.concat()
}

fn text(collection: &Collection, field: &str) -> Option<String> {
    match collection.resources.first()?.fields.get(field)? {
        Value::Str(text) => Some(text.clone()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn sealed_export_is_collected_only_by_named_hosts() {
    let one = export(&sealed(&wanted(&["lb1", "lb2"])));
    for (name, seed) in [("lb1", 1), ("lb2", 2)] {
        let collection = collect(&me(name, Some(seed)), one.clone(), RULE);
        assert_eq!(text(&collection, "content").as_deref(), Some(SECRET), "{name}");
        assert_eq!(text(&collection, "path").as_deref(), Some("/etc/app"), "{name}");
        assert_eq!(collection.messages, [""; 0]);
    }
    let lead = "XC13 file[app] from web1 is ignored: ";
    for (me, wanted) in [
        (me("lb3", Some(3)), "it is encrypted for 2 other hosts, but not for this host"),
        (me("lb1", None), "this host has no key to decrypt it"),
        (me("lb1", Some(2)), "the key of lb1 cannot decrypt it"),
    ] {
        assert_eq!(refused(&me, one.clone()), format!("{lead}{wanted}"));
    }
    let legacy = collect(&me("lb1", Some(1)), one, "{kind: file, pattern: /srv/}");
    assert_eq!(text(&legacy, "content").as_deref(), Some(SECRET));
}

/// Returns whether lb1 removes a collected file after web1's exports have changed. First, lb1
/// collects an encrypted file from web1. Next, web1's exports change to the list in the parameter
/// `then`.
fn is_removed(then: &[WantedExport], key_then: u8, rest_of_rule: &str) -> bool {
    let rule =
        format!("rule: r, kind: file, within: /, gone: remove, allow: [remove]{rest_of_rule}");
    let program = yaml::parse(&format!("graph: g\ncollect:\n- {{{rule}}}\n")).0.unwrap();
    let (program, site) = (Arc::new(program), Arc::default());
    let step = |me: &ThisHost, wanted: &[WantedExport], applied| {
        let exports: Vec<_> = wanted.iter().map(|one| Arc::new(export(&sealed(one)))).collect();
        let input = Input { applied, ..Input::new(&program, me, &site, &exports) };
        let known = KnownExports { is_complete: true, was_complete: true };
        Collector::default().step(Duration::ZERO, Input { known, ..input }).resources
    };
    let applied = step(&me("lb1", Some(1)), &[wanted(&["lb1"])], &[]);
    assert_eq!(applied.len(), 1);
    step(&me("lb1", Some(key_then)), then, &applied).iter().any(|one| one.gone)
}

const RENAMED: &str = ", as: {name: \"{{ host }}-{{ name }}\"}";

#[test]
fn secret_for_another_host_does_not_prevent_a_removal() {
    let other = [WantedExport { name: "other".to_owned(), ..wanted(&["lb2"]) }];
    assert!(is_removed(&other, 1, "") && is_removed(&other, 1, RENAMED));
}

#[test]
fn secret_is_removed_from_a_former_recipient() {
    assert!(is_removed(&[wanted(&["lb2"])], 1, "") && is_removed(&[wanted(&["lb2"])], 1, RENAMED));
}

#[test]
fn secret_stays_on_a_host_that_lost_its_key() {
    assert!(!is_removed(&[wanted(&["lb1"])], 3, ""));
    assert!(!is_removed(&[wanted(&["lb1"])], 3, RENAMED));
}

#[test]
fn sealed_text_is_not_in_published_record() {
    let export = wanted(&["lb1", "lb2"]);
    let first = sealed(&export);
    assert!(!format!("{first:?}").contains(SECRET), "{first:?}");
    assert_eq!(sealed(&export), first, "the sealed bytes stay the same");
    let digest = published(&first).digest;
    let mut other = export.clone();
    other.fields.insert("content", Value::Str("correct-horsf".to_owned()));
    assert_ne!(published(&sealed(&other)).digest, digest, "another secret");
    assert_ne!(published(&sealed(&wanted(&["lb1"]))).digest, digest, "fewer hosts");
    let (Sealing::Done(short), Sealing::Done(long)) = (sealed(&other).sealing, first.sealing)
    else {
        panic!("both are sealed")
    };
    assert_eq!(short.fields, long.fields);
}

#[test]
fn sealed_export_is_ignored_without_matching_key() {
    let waits = |to: &[&str]| match sealed(&wanted(to)) {
        WantedExport { sealing: Sealing::Waits(why), fields, .. } => {
            assert!(!fields.contains_key("content"), "no plain text is left");
            why
        }
        other => panic!("{other:?}"),
    };
    let lead = "XE06 file[app] is not published: ";
    let unpublished = format!("{lead}its");
    assert_eq!(waits(&["lb9"]), format!("{unpublished} recipient lb9 has no public key yet"));
    let two = waits(&["lb8", "lb9"]);
    assert_eq!(two, format!("{unpublished} recipients lb8 and lb9 have no public keys yet"));
    assert_eq!(waits(&["lb*"]), format!("{unpublished} recipient lb* has no public key yet"));
    assert_eq!(
        waits(&[]),
        format!("{lead}`to` lists 0 hosts; an encrypted export must have 1 to 64 recipients")
    );
    let (from, key, keys) = (host("web1"), key(9), keys());
    let removed = &BTreeSet::new();
    let since = Sealer { host: &from, key: &key, keys: &keys, since: Some(6), removed };
    let Sealing::Waits(why) = since.seal(&wanted(&["lb1"])).sealing else { panic!("sealed") };
    assert!(
        why.contains("lb1 has no public key yet"),
        "anybody could have written a key from before authentication: {why}"
    );
}

#[test]
fn copied_seal_does_not_open() {
    let whole = export(&sealed(&wanted(&["lb1", "lb2"])));
    let Content::Sealed(content) = &whole.content else { panic!("{whole:?}") };
    let fails = |export: Export, why: &str| {
        let message = refused(&me("lb1", Some(1)), export);
        assert!(message.contains("cannot decrypt"), "{why}: {message}");
    };
    let at = |change: fn(&mut Address)| {
        let mut export = whole.clone();
        change(&mut export.address);
        export
    };
    fails(at(|address| address.name = "other".to_owned()), "another name");
    fails(at(|address| address.from = HostName::parse("web2").unwrap()), "another host");
    let mut elsewhere = Sealed::clone(content);
    elsewhere.open.insert("path", Value::Str("/srv/www/index.html".to_owned()));
    let content = Content::Sealed(Arc::new(elsewhere));
    fails(Export { content, ..whole.clone() }, "another path");
    let labels = BTreeMap::from([("role".to_owned(), "web".to_owned())]);
    fails(Export { labels, ..whole.clone() }, "another label");
}

/// Builds a forged export, as a hostile host could. The export claims that the fields in `names`
/// are sealed, but its ciphertext decrypts to the arbitrary bytes in `plain`.
fn forged(names: &[&str], plain: &[u8]) -> Export {
    let export = sealed(&wanted(&["lb1"]));
    let names: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let open = without(&wanted(&["lb1"]), &BTreeSet::from(["content".to_owned()]));
    let address = export.address(&host("web1"));
    let recipients = BTreeMap::from([("lb1".to_owned(), key(1).public())]);
    let SealedData { keys, bytes } =
        key(9).seal(&context(&address, &open, &names), plain, &recipients).unwrap();
    let keys = keys.into_iter().map(|(host, key)| (host, BASE64.encode(key))).collect();
    let (seal, bytes) = (Seal { fields: names, keys }, BASE64.encode(bytes));
    let content = Content::Sealed(Arc::new(Sealed { open: open.fields, seal, bytes }));
    Export { address, content, revision: 1, labels: BTreeMap::new(), to: export.to }
}

#[test]
fn reason_for_bad_sealed_value_does_not_quote_it() {
    for (names, plain, wanted) in [
        (&["content"][..], &b"secret garbage"[..], "does not contain the expected fields"),
        (&["content"], b"", "does not contain the expected fields"),
        (&["content"], b"[1]", "does not contain the expected fields"),
        (&["content"], b"{\"content\":1.5}", "does not contain the expected fields"),
        (&["content"], b"{\"mode\":\"4755\"}", "does not contain the expected fields"),
        (
            &["content"],
            b"{\"content\":[\"secret\"]}",
            "the field `content` must be text, not a list",
        ),
        (
            &["mode"],
            b"{\"mode\":\"4755\"}",
            "its field `mode` is encrypted, but this field must be plain text",
        ),
        (
            &["colour"],
            b"{\"colour\":\"secret\"}",
            "its field `colour` is encrypted, but this field must be plain text",
        ),
    ] {
        let message = refused(&me("lb1", Some(1)), forged(names, plain));
        // Only the message for a wrong field type names the rule, because the rule checks the
        // types. The other errors occur during decryption, before any rule sees the export.
        let result =
            if wanted.contains("must be text") { "rejected by rule `r`" } else { "not applied" };
        let lead = format!("XC07 file[app] from web1 is {result}: ");
        assert!(message.starts_with(&lead), "{message}");
        assert!(message.contains(wanted) && !message.contains("secret"), "{message}");
    }
}

#[test]
fn templates_see_sealed_fields_only_for_sealable_fields() {
    let one = || export(&sealed(&wanted(&["lb1"])));
    let of = |rule: &str| collect(&me("lb1", Some(1)), one(), rule);
    let copied =
        of("{rule: r, kind: file, within: /, set: {content: \"key={{ fields.content }}\"}}");
    assert_eq!(text(&copied, "content").as_deref(), Some("key=correct-horse"));
    let undefined = "is undefined";
    for (rule, wanted) in [
        ("set: {path: \"/srv/{{ fields.content }}\"}", undefined),
        ("within: /, set: {mode: \"{{ fields.content }}\"}", undefined),
        ("within: /, as: {name: \"{{ fields.content }}\"}", undefined),
        (
            "within: /, set: {content: \"{{ fields.content.nothing.more }}\"}",
            "reveal a sealed value",
        ),
    ] {
        let collection = of(&format!("{{rule: r, kind: file, {rule}}}"));
        let messages = collection.messages.concat();
        assert!(collection.resources.is_empty() && messages.contains("XC05"), "{rule}: {messages}");
        assert!(messages.contains(wanted) && !messages.contains(SECRET), "{rule}: {messages}");
    }
    for condition in ["{fields: {content: \"*\"}}", "{if: \"fields.content == 'correct-horse'\"}"] {
        let rule = format!("{{rule: r, kind: file, within: /, where: {condition}}}");
        assert!(of(&rule).resources.is_empty(), "{condition}");
    }
    let gathered = of("{rule: r, kind: file, within: /, gather: {kind: file, name: all, path: \
                       /srv/all, content: \"{% for e in exports %}{{ e.fields.content }}{% endfor \
                       %}\"}}");
    assert_eq!(text(&gathered, "content").as_deref(), Some(SECRET));
}

#[test]
fn opened_fields_are_hidden_in_explanations_and_debug() {
    let me = me("lb1", Some(1));
    let text = "graph: g\nresources: {}\ncollect:\n- rule: r\n  kind: file\n  within: /\n  set: \
                {content: \"{{ fields.content }}!\"}\n";
    let (program, site) = (Arc::new(yaml::parse(text).0.unwrap()), Arc::default());
    let exports = [Arc::new(export(&sealed(&wanted(&["lb1"]))))];
    let input = Input::new(&program, &me, &site, &exports);
    let shown = trace::text(&trace::explain(input, &[]), true);
    assert!(shown.contains("sealed") && shown.contains("content, encrypted for 1 host"), "{shown}");
    assert!(shown.contains("content: hidden, because it may be secret"), "{shown}");
    let collection = Collector::default().step(Duration::ZERO, input);
    let compiled = quorate_engine::graph::compile(&program, &collection.resources).unwrap();
    let document = crate::exports::requests::document::write(&exports);
    for shown in [
        shown,
        format!("{collection:?} {site:?} {exports:?}"),
        format!("{:?}", compiled.graph.vertices.values().map(|one| &**one).collect::<Vec<_>>()),
        document.clone(),
    ] {
        assert!(!shown.contains(SECRET), "{shown}");
    }
    let tried = crate::exports::requests::document::parse(&document).unwrap();
    let offline = collect(&ThisHost::new(host("lb1")), Export::clone(&tried.exports[0]), RULE);
    assert!(offline.messages.concat().contains("no key to decrypt it"), "{offline:?}");
}

type Change<'a> = &'a dyn Fn(&mut Record);

#[test]
fn sealed_record_is_read_as_written() {
    let whole = sealed(&wanted(&["lb1", "lb2"]));
    let Sealing::Done(seal) = whole.sealing.clone() else { panic!("it is sealed") };
    let write = |change: Change<'_>| {
        let mut record = Record {
            generation: 1,
            session: "s".to_owned(),
            life: Life::For(60),
            fields: whole.fields.clone(),
            labels: BTreeMap::new(),
            to: whole.to.clone(),
            seal: Some(seal.clone()),
        };
        change(&mut record);
        encode("file", &record)
    };
    let good = write(&|_| {});
    let bytes = String::from_utf8(good.clone()).unwrap();
    assert!(bytes.starts_with(r#"{"v":4,"#) && !bytes.contains(SECRET), "older agents refuse it");
    assert!(matches!(decode("file", &good).content, Content::Sealed(_)));
    let changes: [(&str, Change<'_>); 6] = [
        ("once encrypted, and once in plain text", &|one| {
            drop(one.fields.insert("content", Value::Bool(true)))
        }),
        ("its encrypted data is missing", &|one| drop(one.fields.remove(SEALED))),
        ("do not match the hosts in its `to` list", &|one| one.to = HostSelector::everybody()),
        ("do not match the hosts in its `to` list", &|one| {
            one.to = HostSelector::Names(vec!["lb1".into()])
        }),
        ("is not valid", &|one| one.seal.as_mut().unwrap().fields.clear()),
        ("is not valid", &|one| {
            one.seal.as_mut().unwrap().keys.insert("lb1".to_owned(), "x".repeat(1000));
        }),
    ];
    for (wanted, change) in changes {
        match decode("file", &write(change)).content {
            Content::Broken(why) => assert!(why.contains(wanted), "{why} lacks {wanted}"),
            other => panic!("{wanted}: {other:?}"),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn damaged_sealed_record_never_opens(
        at in 0..4000usize, byte in b'!'..b'~', cut in 0..4000usize,
    ) {
        let whole = export(&sealed(&wanted(&["lb1"])));
        let Content::Sealed(content) = &whole.content else { panic!("it is sealed") };
        let damaged = |text: &str| {
            let mut bytes = text.as_bytes().to_vec();
            let at = at % bytes.len();
            bytes[at] = if bytes[at] == byte { b'!' } else { byte };
            String::from_utf8(bytes).unwrap()
        };
        let shorter = |text: &str| text[..cut % text.len()].to_owned();
        for damage in [&damaged as &dyn Fn(&str) -> String, &shorter] {
            let bytes = damage(&content.bytes);
            let one = Sealed { bytes, ..Sealed::clone(content) };
            let export = Export { content: Content::Sealed(Arc::new(one)), ..whole.clone() };
            prop_assert!(refused(&me("lb1", Some(1)), export).starts_with("XC13"));
            let mut one = Sealed::clone(content);
            let lock = damage(&one.seal.keys["lb1"]);
            one.seal.keys.insert("lb1".to_owned(), lock);
            let export = Export { content: Content::Sealed(Arc::new(one)), ..whole.clone() };
            prop_assert!(refused(&me("lb1", Some(1)), export).starts_with("XC13"));
        }
    }
}

/// What is wrong with one recipient.
#[derive(Clone, Copy, Debug, PartialEq)]
enum BadRecipient {
    NoKey,
    KeyFromBeforeAuthentication,
    InvalidKey,
    Removed,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn one_bad_recipient_stops_no_other(
        (count, bad) in (2..6u8).prop_flat_map(|count| (Just(count), 0..count)),
        fault in proptest::sample::select(&[
            BadRecipient::NoKey,
            BadRecipient::KeyFromBeforeAuthentication,
            BadRecipient::InvalidKey,
            BadRecipient::Removed,
        ][..]),
    ) {
        let names = Vec::from_iter((0..count).map(|number| format!("lb{number}")));
        let mut keys = Keys::default();
        for (seed, name) in (0..).zip(&names) {
            keys.0.insert(host(name), (key(seed).public(), 5));
        }
        let bad_host = host(&names[usize::from(bad)]);
        let mut removed = BTreeSet::new();
        match fault {
            BadRecipient::NoKey => drop(keys.0.remove(&bad_host)),
            BadRecipient::KeyFromBeforeAuthentication => keys.0.get_mut(&bad_host).unwrap().1 = 1,
            BadRecipient::InvalidKey => {
                let valid = key(bad).public().to_string();
                let (form, _) = valid.split_once(':').unwrap();
                let zero = PublicKey::parse(&format!("{form}:{}", "00".repeat(32))).unwrap();
                keys.0.insert(bad_host.clone(), (zero, 5));
            }
            BadRecipient::Removed => drop(removed.insert(bad_host.clone())),
        }

        let (from, own) = (host("web1"), key(9));
        let removed = &removed;
        let sealer = Sealer { host: &from, key: &own, keys: &keys, since: Some(3), removed };
        let plain = wanted(&Vec::from_iter(names.iter().map(String::as_str)));
        let result = sealer.seal(&plain);

        let stored = export(&result);
        let Content::Sealed(content) = &stored.content else { panic!("{stored:?}") };
        for (seed, name) in (0..).zip(&names) {
            let opened = open(&stored, content, &me(name, Some(seed))).ok();
            prop_assert_eq!(opened, (seed != bad).then(|| plain.fields.clone()), "{}", name);
        }
        let is_named = result.left_out.is_some_and(|text| text.contains(bad_host.as_str()));
        prop_assert_eq!(is_named, fault != BadRecipient::Removed);
    }
}
