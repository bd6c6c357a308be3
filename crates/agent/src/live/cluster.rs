//! Answers the queries about keys and exports. While the store is lost, the last answers stay.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{ANSWER_BYTES_MAX, Slot, Sources, optional, too_large};
use crate::exchange::ExportsView;
use quorate_base::ident::{HostName, decode_segment};
use quorate_base::store::follow::{FollowEvent, follow_quietly};
use quorate_base::store::{Change, Store};
use quorate_exchange::exports::operator_settings::policy::Ruling;
use quorate_exchange::exports::{DEFAULT_CHANNEL, Export, ExportTopic, OperatorSettings};
use quorate_kinds::builtin::kv;
use quorate_protocol::status::StoreState;
use quorate_site::mcl::{Answer, Value};
use quorate_template::matching::is_among;

pub(super) async fn follow_key(
    slot: &Slot,
    store: Arc<dyn Store>,
    key: &str,
    by_host: bool,
) -> Option<()> {
    let prefix = kv::key_in_store(key) + if by_host { "/" } else { "" };
    let mut events = follow_quietly(store, &prefix);
    let mut all = BTreeMap::new();
    loop {
        let changes = match slot.wait(events.recv()).await?? {
            FollowEvent::Lost(_) => continue,
            FollowEvent::Changes(batch) => batch.changes,
            FollowEvent::Reset(snapshot) => {
                all.clear();
                snapshot.entries.into_iter().map(Change::Put).collect()
            }
        };
        for change in changes {
            match change {
                Change::Put(entry) => {
                    all.insert(entry.key, String::from_utf8_lossy_owned(entry.value))
                }
                Change::Delete { key } => all.remove(&key),
            };
        }
        let of_host = |(key, value): (&String, &String)| {
            let host = HostName::parse(&decode_segment(key.strip_prefix(&prefix)?)?).ok()?;
            Some((host.as_str().into(), value.as_str().into()))
        };
        slot.put(if !by_host {
            optional(all.get(&prefix), "exists")
        } else if all.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
            > ANSWER_BYTES_MAX
        {
            too_large()
        } else {
            Answer::Value(Value::map(all.iter().filter_map(of_host).collect()))
        });
    }
}

pub(super) async fn follow_exports(slot: &Slot, sources: Sources, kind: &str) -> Option<()> {
    let Sources { host, mut exports, mut site, .. } = sources;
    let topic = ExportTopic::new(DEFAULT_CHANNEL, kind);
    let mut has_answered = false;
    loop {
        let view = exports.borrow_and_update().clone();
        let settings = site.borrow_and_update().clone();
        // As for a rule, one complete read is enough.
        let is_read = view.state != StoreState::Syncing
            && view.slots.contains(&topic)
            && (has_answered || !view.partial);
        if is_read && settings.complete {
            slot.put(selectable(&view, &topic, &host, &settings));
            has_answered = true;
        }
        tokio::select! {
            changed = exports.changed() => changed.ok()?,
            changed = site.changed() => changed.ok()?,
            () = slot.ended.cancelled() => return None,
        }
    }
}

/// The exports that a rule of `host` could select.
fn selectable(
    view: &ExportsView,
    topic: &ExportTopic,
    host: &HostName,
    site: &OperatorSettings,
) -> Answer {
    let Ok(policy) = site.policy.judge() else {
        return Answer::Failed("the export policy cannot be read".to_owned());
    };
    let labels = site.labels(host);
    let counts = |export: &&Arc<Export>| {
        let address = &export.address;
        (&address.channel, &address.kind) == (&topic.channel, &topic.kind)
            && is_among(&export.to, host, &labels)
            && !address.name.contains(char::is_control)
            && !site.hosts.get(&address.from).is_some_and(|info| info.decommissioned)
            && !matches!(policy.ruling(address, &site.labels(&address.from)), Ruling::Denied(_))
    };
    let all: BTreeSet<_> = view
        .exports
        .iter()
        .filter(counts)
        .map(|it| (&*it.address.name, it.address.from.as_str()))
        .collect();
    if all.iter().map(|(name, host)| name.len() + host.len()).sum::<usize>() > ANSWER_BYTES_MAX {
        return too_large();
    }
    let one = |(name, host): (&str, &str)| {
        Value::structure([("name", name.into()), ("host", host.into())])
    };
    Answer::Value(Vec::from_iter(all.into_iter().map(one)).into())
}
