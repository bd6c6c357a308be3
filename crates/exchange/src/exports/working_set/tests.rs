//! Tests of the saved form and of the list. The agent's tests of the exchange run whole histories.

use proptest::prelude::*;

use super::saved::Header;
use super::*;
use quorate_base::spec::{Fields, HostSelector, Value};

/// A file of version 2: two exports, a change and a removal, and an export without fields.
const SAMPLE: &[u8] = include_bytes!("../../../../../tests/compat/collected-2.jsonl");

fn me() -> ThisHost {
    ThisHost::new(HostName::parse("lb1").unwrap())
}

fn export(name: &str, content: Content) -> Arc<Export> {
    let from = HostName::parse("web1").unwrap();
    let address =
        Address { channel: "default".into(), kind: "file".into(), from, name: name.into() };
    let labels = [("role".to_owned(), "web".to_owned())].into();
    Arc::new(Export { address, content, revision: 7, labels, to: HostSelector::everybody() })
}

fn usable(name: &str, text: &str) -> UsedExport {
    let fields = Fields::from([("content", Value::Str(text.to_owned()))]);
    UsedExport { export: export(name, Content::Fields(fields)), usability: Usability::Usable }
}

fn header(revision: i64) -> Header {
    let topics = [ExportTopic::new("default", "file")].into();
    Header { store: Some(5), revision, saved_at: 1_800_000_000, topics }
}

#[test]
fn stored_sample_opens() {
    let saved = saved::read(SAMPLE).unwrap();
    assert_eq!(saved.header, header(9));
    let set = WorkingSet::resume(saved, &me());
    let unread = export("large", Content::Unknown("not downloaded".to_owned()));
    assert_eq!(*set.exports(), [usable("a", "new").export, unread.clone()]);
    assert_eq!(set.awaited(), [AwaitedExport { export: unread, earlier: EarlierVersion::Lost }]);
}

#[test]
fn file_with_any_damaged_line_is_unusable() {
    let text = std::str::from_utf8(SAMPLE).unwrap();
    for damaged in [
        String::new(),
        text[..text.len() - 10].to_owned(),
        text.replacen("old", "odd", 1),
        text.replacen("\"v\":2,\"store", "\"v\":3,\"store", 1),
        format!("{text}\0\0\0\0"),
    ] {
        assert!(saved::read(damaged.as_bytes()).is_none(), "{damaged}");
    }
}

proptest! {
    #[test]
    fn saved_changes_and_edited_list_equal_the_set(
        rounds in prop::collection::vec(
            prop::collection::vec((0..100u8, prop::option::of("[a\n\"é]{0,3}")), 0..120),
            1..4,
        ),
    ) {
        let mut set = WorkingSet::default();
        let mut file = set.first_line(&header(1)).to_bytes();
        let mut list = set.exports();
        for changes in rounds {
            for (name, text) in changes {
                let used = usable(&name.to_string(), text.as_deref().unwrap_or_default());
                match text {
                    Some(_) => set.insert(used),
                    None => set.remove(&used.export.address),
                }
            }
            let changed = set.take_changes();
            set.update_list(&mut list, &changed);
            file.extend(set.line(&header(2), changed.iter()).to_bytes());
            prop_assert_eq!(&list, &set.exports());
        }
        let resumed = WorkingSet::resume(saved::read(&file).unwrap(), &me());
        prop_assert_eq!(resumed.exports(), list);
    }
}
