//! The kind `kv`: sets one key of the store, or removes it.
//!
//! A run first reads the key and its revision. The write succeeds only if that revision is still
//! current. So a run never overwrites a value that it has not seen.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::kind::fields::{Reader, flag, text};
use crate::kind::{
    self, Aspect, Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Pace, Power,
    Resource, Stays, Watch, str_field,
};
use quorate_base::ident::{ResourceId, encode_segment};
use quorate_base::spec::Fields;
use quorate_base::spec::rule::Allowance;
use quorate_base::store::{Compare, Op, PREFIX, Store, StoreError, Txn};

/// The timeout for reading and writing the key. It is the same as in mgmt.
const PATIENCE: Duration = Duration::from_secs(5);

/// The maximum number of attempts to write the key in one run. An attempt fails if another host
/// changes the key at the same time.
const TRIES: usize = 5;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("key", "the key; default: the resource's name").also_called("option setting"),
    FieldDef::text("value", "the value; without this field, the key is removed")
        .also_called("content val"),
    FieldDef::flag("mapped", "store a separate value for each host"),
    FieldDef::flag(
        "skiplessthan",
        "do not overwrite the stored value if it is greater than or equal to `value`, unless the \
         resource is notified",
    ),
    FieldDef::int(
        "skipcmpstyle",
        "how `skiplessthan` compares values: as whole numbers (0) or as text (1)",
    ),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Content,
    retries: |_| Some(Pace::Quick),
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `kv`.
pub(super) static KIND: Kind = Kind {
    inverse,
    subject,
    managed_object,
    aspects,
    flapping_cause,
    needed_allowances,
    undo: Some(&Stays("a key in the store stays")),
    ..Kind::new("kv", CONDUCT, FIELDS, build)
};

fn needed_allowances(_: &Fields, whole: &Fields) -> crate::kind::NeededAllowances {
    let risk = "a `kv` resource without a value deletes its key";
    let deletes = !whole.contains_key("value");
    Vec::from_iter(deletes.then(|| (Allowance::Remove, risk.to_owned())))
}

/// Returns the fields for a `kv` resource that removes the key from the store. A `kv` without a
/// `value` removes its key, so the result omits `value`. It keeps only `key` and `mapped`.
fn inverse(fields: &Fields) -> Option<Fields> {
    let mut inverse = fields.clone();
    inverse.retain(|name, _| matches!(name, "key" | "mapped"));
    Some(inverse)
}

/// Identifies what a `kv` resource manages: its key in the store. A per-host (`mapped`) key gets a
/// trailing slash, so that it differs from the shared key of the same name.
fn subject(id: &ResourceId, fields: &Fields) -> Option<String> {
    let (key, mapped) = place(&Reader::new(fields), id);
    Some(if mapped { format!("{key}/") } else { key })
}

fn managed_object(id: &ResourceId, fields: &Fields) -> Option<String> {
    let key = text(fields, "key").unwrap_or(id.name());
    let own = if flag(fields, "mapped") { " of this host" } else { "" };
    Some(format!("the key `{key}`{own}"))
}

/// Describes what this `kv` does to its key, so that conflicts with other resources can be found.
///
/// A `kv` with `skiplessthan` never conflicts with another resource, because it tolerates other
/// writers. If another writer has stored a greater value, this `kv` keeps that value, except during
/// a refresh.
fn aspects(_: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    match str_field(fields, "value") {
        _ if flag(fields, "skiplessthan") => Vec::new(),
        Some(value) => vec![Aspect::Whole(value.to_owned())],
        None => vec![Aspect::Exists(false)],
    }
}

fn flapping_cause(_: &Fields) -> Option<&'static str> {
    Some("another host sets the same key to another value; set it on only one host")
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    reader.no_nul(&["key"]);
    let value = reader.raw("value");
    let skip = check_skip(value.as_deref(), &mut reader);
    let (key, mapped) = place(&reader, id);
    reader.done(Arc::new(Kv { key, value, mapped, skip }) as Arc<dyn Resource>)
}

/// Returns the resource's key in the store. Also returns the flag `mapped`. If this flag is true,
/// each host has its own key. The caller must then append the host name to the key.
fn place(reader: &Reader, id: &ResourceId) -> (String, bool) {
    let key = reader.text("key").unwrap_or(id.name());
    (key_in_store(key), reader.flag("mapped"))
}

pub fn key_in_store(key: &str) -> String {
    format!("{PREFIX}kv/{}", encode_segment(key))
}

/// How a `kv` checks whether the stored value is greater than the wanted value. If the field
/// `skiplessthan` is true, the resource compares the values as numbers or as text. It then does not
/// overwrite a greater value, except during a refresh. Without `skiplessthan`, the resource does
/// not make this check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Skip {
    Never,
    AsNumber,
    AsText,
}

fn check_skip(value: Option<&str>, reader: &mut Reader) -> Skip {
    let style = match reader.number("skipcmpstyle", 0..=1, " (0: numbers, 1: text)") {
        None | Some(0) => Skip::AsNumber,
        Some(_) => Skip::AsText,
    };
    if !reader.flag("skiplessthan") {
        return Skip::Never;
    }
    match value {
        None => {
            let message = "`skiplessthan` is set, but `value` is missing".to_owned();
            reader.refuse("value", message, "add `value`, or remove `skiplessthan`");
        }
        Some(value) if style == Skip::AsNumber && number(value).is_none() => {
            let message =
                format!("`value` (`{value}`) must be a whole number when `skiplessthan` is set");
            let help = "to compare text instead, set `skipcmpstyle: 1`";
            reader.refuse("value", message, help);
        }
        Some(_) => {}
    }
    style
}

fn number(text: &str) -> Option<i64> {
    text.trim().parse().ok()
}

#[derive(Debug)]
struct Kv {
    /// The key in the store. If `mapped` is true, the key actually used is `KEY/HOST`.
    key: String,
    value: Option<String>,
    mapped: bool,
    skip: Skip,
}

/// What a run of a `kv` resource must do with its key in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Leave,
    Set,
    Remove,
}

/// The result of one attempt to read and then write the key.
enum Tried {
    Done(Outcome),
    /// The store rejected the write, because the key changed after the read.
    ///
    /// The write may still have happened. Suppose the store applies the write, but the response is
    /// lost. The client then repeats the request, and the store rejects this duplicate.
    ///
    /// If the client repeated the request, the `Option` holds a description of the write, such as
    /// "value set". The next attempt may then find that the key is already correct. In that case,
    /// the run reports a change with this description.
    Refused(Option<String>),
}

impl Kv {
    /// Decides how to change the key, given its current value. If the field `skiplessthan` is true,
    /// the resource does not overwrite a greater value, except during a refresh.
    fn plan(&self, stored: Option<&[u8]>, refresh: bool) -> Action {
        let Some(wanted) = &self.value else {
            return if stored.is_some() { Action::Remove } else { Action::Leave };
        };
        let Some(stored) = stored else {
            return Action::Set;
        };
        if stored == wanted.as_bytes() || (!refresh && self.skips(stored, wanted)) {
            Action::Leave
        } else {
            Action::Set
        }
    }

    /// Returns true if the field `skiplessthan` is set and the stored value is at least `wanted`.
    /// The values are compared as text or as numbers. In a numeric comparison, a stored value that
    /// is not a number is always replaced.
    fn skips(&self, stored: &[u8], wanted: &str) -> bool {
        let order = match self.skip {
            Skip::Never => None,
            Skip::AsText => Some(stored.cmp(wanted.as_bytes())),
            Skip::AsNumber => {
                let stored = std::str::from_utf8(stored).ok().and_then(number);
                stored.zip(number(wanted)).map(|(stored, wanted)| stored.cmp(&wanted))
            }
        };
        matches!(order, Some(Ordering::Equal | Ordering::Greater))
    }

    fn full_key(&self, cx: &Context) -> String {
        match self.mapped {
            true => format!("{}/{}", self.key, encode_segment(cx.host.as_str())),
            false => self.key.clone(),
        }
    }

    async fn converge(&self, cx: &Context) -> Result<Outcome, String> {
        let key = self.full_key(cx);
        let mut unsure = None;
        for _ in 0..TRIES {
            match self.attempt(&*cx.store, &key, cx).await {
                // The key is already correct. If `unsure` is set, the previous attempt sent a write
                // that may have succeeded (see `Tried::Refused`). In that case, assume that the
                // write corrected the key, and report a change.
                Ok(Tried::Done(Outcome::Unchanged)) => {
                    return Ok(unsure.map_or(Outcome::Unchanged, Outcome::Changed));
                }
                Ok(Tried::Done(outcome)) => return Ok(outcome),
                Ok(Tried::Refused(may_be_made)) => unsure = may_be_made,
                Err(error) => return Err(format!("cannot access the key `{key}`: {error}")),
            }
        }
        Err(format!(
            "other hosts changed the key `{key}` {TRIES} times in this run; set it on only one host"
        ))
    }

    /// Reads the key once and writes it if needed.
    async fn attempt(
        &self,
        store: &dyn Store,
        key: &str,
        cx: &Context,
    ) -> Result<Tried, StoreError> {
        let found = store.get(key).await?;
        let stored = found.as_ref().map(|entry| entry.value.as_slice());
        let (op, words) = match self.plan(stored, cx.refresh) {
            Action::Leave => return Ok(Tried::Done(Outcome::Unchanged)),
            Action::Remove => (Op::Delete { key: key.to_owned() }, "key removed"),
            Action::Set => {
                let value = self.value.clone().unwrap_or_default().into_bytes();
                (Op::Put { key: key.to_owned(), value, lease: None }, "value set")
            }
        };
        if !cx.apply {
            return Ok(Tried::Done(Outcome::WouldChange(words.to_owned())));
        }
        let when = match &found {
            Some(entry) => Compare::Revision(key.to_owned(), entry.revision),
            None => Compare::Missing(key.to_owned()),
        };
        let committed = store.txn(Txn { when: vec![when], then: vec![op] }).await?;
        Ok(match committed.applied {
            true => Tried::Done(Outcome::Changed(words.to_owned())),
            false => Tried::Refused(committed.repeated.then(|| words.to_owned())),
        })
    }
}

#[async_trait]
impl Resource for Kv {
    fn watches(&self) -> Vec<Watch> {
        // With `mapped`, each host has its own entry `KEY/HOST`. This method does not know the host
        // name, so it watches the entries of all hosts. This is cheap, because the entries are few
        // and seldom change.
        vec![Watch::Key(if self.mapped { format!("{}/", self.key) } else { self.key.clone() })]
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        kind::record_lasting(cx).await?;
        tokio::select! {
            biased;
            () = cx.cancel.cancelled() => Err("cancelled".to_owned()),
            done = tokio::time::timeout(PATIENCE, self.converge(cx)) => done.unwrap_or_else(|_| {
                let seconds = PATIENCE.as_secs();
                Err(format!("the store did not answer within {seconds} s; see `quorate status`"))
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{build, build_values, changed, context, context_on, would_change};
    use quorate_base::ident::HostName;
    use quorate_base::spec::Value;
    use quorate_base::store::memory::MemoryStore;

    async fn stored(cx: &Context) -> Vec<(String, String)> {
        let entries = cx.store.range(PREFIX).await.unwrap().entries;
        let text = |value| String::from_utf8(value).unwrap();
        entries.into_iter().map(|e| (e.key.replace(PREFIX, ""), text(e.value))).collect()
    }

    fn pair(key: &str, value: &str) -> (String, String) {
        (key.to_owned(), value.to_owned())
    }

    #[tokio::test]
    async fn key_is_set_once_and_repaired() {
        let cx = context();
        let kv = build("kv", "a/b", &[("value", "world")]).unwrap();
        assert_eq!(changed(kv.run(&cx).await), "value set");
        assert_eq!(stored(&cx).await, [pair("kv/a%2Fb", "world")]);
        assert_eq!(kv.run(&cx).await, Ok(Outcome::Unchanged));
        let other = build("kv", "other", &[("key", "a/b"), ("value", "")]).unwrap();
        changed(other.run(&cx).await);
        assert_eq!(stored(&cx).await, [pair("kv/a%2Fb", "")]);
        changed(kv.run(&cx).await);
        assert_eq!(stored(&cx).await, [pair("kv/a%2Fb", "world")]);
    }

    #[tokio::test]
    async fn missing_value_removes_only_its_own_key() {
        let cx = context();
        for key in ["k", "k2"] {
            build("kv", key, &[("value", "x")]).unwrap().run(&cx).await.unwrap();
        }
        let gone = build("kv", "k", &[]).unwrap();
        assert_eq!(changed(gone.run(&cx).await), "key removed");
        assert_eq!(stored(&cx).await, [pair("kv/k2", "x")]);
        assert_eq!(gone.run(&cx).await, Ok(Outcome::Unchanged));
    }

    #[tokio::test]
    async fn noop_never_writes() {
        let cx = context();
        build("kv", "k", &[("value", "x")]).unwrap().run(&cx).await.unwrap();
        let looking = Context { apply: false, ..cx.clone() };
        for fields in [&[][..], &[("value", "y")]] {
            would_change(build("kv", "k", fields).unwrap().run(&looking).await);
        }
        assert_eq!(stored(&cx).await, [pair("kv/k", "x")]);
    }

    #[tokio::test]
    async fn mapped_key_has_an_entry_for_each_host() {
        let store = Arc::new(MemoryStore::new());
        let fields = [("value", Value::Str("x".to_owned())), ("mapped", Value::Bool(true))];
        let kv = build_values("kv", "k", &fields).unwrap();
        for host in ["h1", "h2"] {
            let host = HostName::parse(host).unwrap();
            kv.run(&Context { host, ..context_on(store.clone()) }).await.unwrap();
        }
        let all = stored(&context_on(store)).await;
        assert_eq!(all, [pair("kv/k/h1", "x"), pair("kv/k/h2", "x")]);
        assert_eq!(kv.watches(), [Watch::Key(format!("{PREFIX}kv/k/"))]);
    }

    fn skipping(value: &str, style: i64) -> Kv {
        let skip = if style == 1 { Skip::AsText } else { Skip::AsNumber };
        Kv { key: "k".to_owned(), value: Some(value.to_owned()), mapped: false, skip }
    }

    #[test]
    fn greater_values_stay_until_a_refresh() {
        let cases = [
            ("9", 0, "10", false, Action::Leave),
            ("9", 0, "9", false, Action::Leave),
            ("9", 0, "8", false, Action::Set),
            ("9", 0, "10", true, Action::Set),
            ("9", 0, "9", true, Action::Leave),
            ("9", 0, "no number", false, Action::Set),
            ("9", 1, "10", false, Action::Set),
            ("b", 1, "c", false, Action::Leave),
        ];
        for (ours, style, stored, refresh, action) in cases {
            let kv = skipping(ours, style);
            assert_eq!(kv.plan(Some(stored.as_bytes()), refresh), action, "{ours} {stored}");
        }
        assert_eq!(skipping("9", 0).plan(None, false), Action::Set);
    }

    #[tokio::test]
    async fn skiplessthan_keeps_the_greatest_value() {
        let cx = context();
        let skip = ("skiplessthan", Value::Bool(true));
        let chain = ["1", "2", "3"].map(|value| {
            let value = ("value", Value::Str(value.to_owned()));
            build_values("kv", "x", &[("key", Value::Str("k".to_owned())), value, skip.clone()])
                .unwrap()
        });
        for one in &chain {
            changed(one.run(&cx).await);
        }
        assert_eq!(stored(&cx).await, [pair("kv/k", "3")]);
        for one in &chain {
            assert_eq!(one.run(&cx).await, Ok(Outcome::Unchanged), "the value never decreases");
        }
    }

    #[test]
    fn resources_of_one_key_have_the_same_subject() {
        let about = |name: &str, fields: &[(&str, Value)]| {
            let fields = fields.iter().map(|(key, value)| ((*key).to_owned(), value.clone()));
            KIND.subject(&ResourceId::new("kv", name), &fields.collect())
        };
        let key = |key: &str| ("key", Value::Str(key.to_owned()));
        let mapped = ("mapped", Value::Bool(true));
        let k = about("k", &[]);
        assert_eq!(k, Some(format!("{PREFIX}kv/k")));
        assert_eq!(about("other", &[key("k"), ("value", Value::Str("1".into()))]), k);
        for other in [about("l", &[]), about("k", &[key("k/")]), about("k", &[mapped])] {
            assert_ne!(other, k);
        }
    }

    #[test]
    fn values_that_cannot_be_compared_are_rejected() {
        let skip = ("skiplessthan", Value::Bool(true));
        let value = |text: &str| ("value", Value::Str(text.to_owned()));
        let style = |style| ("skipcmpstyle", Value::Int(style));
        let cases = [
            (vec![skip.clone()], Some("value")),
            (vec![skip.clone(), value("x")], Some("value")),
            (vec![skip.clone(), value("x"), style(1)], None),
            (vec![skip, value("3")], None),
            (vec![value("3"), style(2)], Some("skipcmpstyle")),
        ];
        for (fields, expected) in cases {
            let errors = build_values("kv", "k", &fields).err().unwrap_or_default();
            let fields: Vec<_> = errors.iter().filter_map(|error| error.field).collect();
            assert_eq!(fields, expected.into_iter().collect::<Vec<_>>());
        }
    }

    /// A store that simulates a lost response: it runs each transaction twice and returns only the
    /// second result.
    struct Forgetful(MemoryStore);

    #[async_trait]
    impl Store for Forgetful {
        async fn range(&self, prefix: &str) -> Result<quorate_base::store::Snapshot, StoreError> {
            self.0.range(prefix).await
        }

        async fn watch(
            &self,
            p: &str,
            from: i64,
        ) -> Result<quorate_base::store::WatchReceiver, StoreError> {
            self.0.watch(p, from).await
        }

        async fn txn(&self, txn: Txn) -> Result<quorate_base::store::Committed, StoreError> {
            self.0.txn(txn.clone()).await?;
            let committed = self.0.txn(txn).await?;
            Ok(quorate_base::store::Committed { repeated: true, ..committed })
        }

        async fn grant(&self, ttl: Duration) -> Result<quorate_base::store::LeaseId, StoreError> {
            self.0.grant(ttl).await
        }

        async fn refresh(&self, lease: quorate_base::store::LeaseId) -> Result<(), StoreError> {
            self.0.refresh(lease).await
        }

        async fn revoke(&self, lease: quorate_base::store::LeaseId) -> Result<(), StoreError> {
            self.0.revoke(lease).await
        }
    }

    #[tokio::test]
    async fn write_with_a_lost_answer_counts_as_a_change() {
        let cx = context_on(Arc::new(Forgetful(MemoryStore::new())));
        let kv = build("kv", "k", &[("value", "x")]).unwrap();
        assert_eq!(changed(kv.run(&cx).await), "value set");
        assert_eq!(kv.run(&cx).await, Ok(Outcome::Unchanged));
        let gone = build("kv", "k", &[]).unwrap();
        assert_eq!(changed(gone.run(&cx).await), "key removed");
        assert_eq!(stored(&cx).await, []);
    }
}
