//! Tests when the publisher waits for the watch to report its own writes.

use super::PublisherState;
use crate::exchange::OwnRecords;
use quorate_base::ident::HostName;
use quorate_base::store::Op;
use quorate_exchange::exports::publish::plan::{OwnRecord, StoredExports};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::records::record::Life;
use quorate_exchange::exports::{Address, DEFAULT_CHANNEL};

fn address() -> Address {
    let from = HostName::parse("h1").unwrap();
    Address { channel: DEFAULT_CHANNEL.into(), kind: "file".into(), from, name: "a".into() }
}

/// What the watches have reported at revision 1: a damaged record.
fn damaged() -> OwnRecords {
    let record = OwnRecord {
        generation: 0,
        life: Life::Session,
        digest: None,
        body: None,
        revision: 1,
        sealed: false,
        doubted: false,
    };
    let own = StoredExports { records: [(address(), record)].into(), ..Default::default() };
    OwnRecords { exports: own, slots: [(address().topic(), 1)].into(), ..OwnRecords::default() }
}

fn after(op: Op) -> PublisherState {
    let mut state = PublisherState::default();
    state.record_writes(&address().from, &[op], 2);
    state
}

#[test]
fn repair_of_a_damaged_record_is_awaited() {
    let state = after(Op::Put { key: keys::record(&address()), value: vec![], lease: None });
    assert!(state.is_ahead_of(&OwnRecords { whole: true, ..damaged() }));
}

#[test]
fn deletion_is_awaited_only_while_the_record_is_known() {
    let state = after(Op::Delete { key: keys::record(&address()) });
    assert!(state.is_ahead_of(&damaged()));
    assert!(!state.is_ahead_of(&OwnRecords { exports: StoredExports::default(), ..damaged() }));
}
