//! Reads the member ID, the cluster ID and the last committed position from etcd's write-ahead log.
//! Of the entries themselves, only the format is read.

/// How many bytes at the start of a log are read.
pub const HEAD: u64 = 512;

/// The member and the cluster that a write-ahead log belongs to. etcd writes both IDs at the start
/// of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The member's id.
    pub member: u64,
    /// The cluster's id.
    pub cluster: u64,
}

/// The last log position that a member knows to be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalEnd {
    /// The raft term.
    pub term: u64,
    /// The index of the last committed entry.
    pub index: u64,
}

/// The record type that holds the member ID and the cluster ID.
const METADATA: u64 = 1;
/// The record type that holds an entry.
const ENTRY: u64 = 2;
/// The record type that says up to which entry etcd has taken a snapshot.
const SNAPSHOT: u64 = 5;
/// The record type that holds the raft state. Every log has such a record near its start.
const STATE: u64 = 3;
/// To find the member ID and the cluster ID, [`owner`] reads up to this many records from the start
/// of a log. Reading one record is not enough, because the first record holds only a checksum.
const LOOKED_AT: usize = 4;

/// Reads the member ID and the cluster ID from the start of a write-ahead log. Returns `None` if
/// the IDs are missing.
pub fn owner(head: &[u8]) -> Option<Owner> {
    let ids = of_kind(records(head).take(LOOKED_AT), METADATA).next()?;
    Some(Owner { member: field(ids, 1)?.number, cluster: field(ids, 2)?.number })
}

/// Returns the last raft state in a log file. `log` must hold all bytes of the file.
pub fn end(log: &[u8]) -> Option<WalEnd> {
    let state = of_kind(records(log), STATE).last()?;
    let number = |at| field(state, at).map_or(0, |field| field.number);
    Some(WalEnd { term: number(1), index: number(3) })
}

/// The entries that etcd would replay at its next start: those after its last snapshot.
#[derive(Default)]
pub struct Replay {
    snapshot: u64,
    first_entry: Option<u64>,
    last_v2_entry: u64,
}

impl Replay {
    /// Reads one file of the log. The newest file comes first.
    pub fn add(&mut self, log: &[u8]) {
        let number = |message, at| field(message, at).map_or(0, |field| field.number);
        for snapshot in of_kind(records(log), SNAPSHOT) {
            self.snapshot = self.snapshot.max(number(snapshot, 1));
        }
        for entry in of_kind(records(log), ENTRY) {
            let index = number(entry, 3);
            self.first_entry = Some(self.first_entry.map_or(index, |first| first.min(index)));

            // An entry of type 0 has a request. Only one of the API v2 uses its second field.
            let request = field(entry, 4).filter(|_| number(entry, 1) == 0);
            if request.is_some_and(|request| field(request.bytes, 2).is_some()) {
                self.last_v2_entry = self.last_v2_entry.max(index);
            }
        }
    }

    /// Whether the older files have nothing to replay.
    pub fn is_complete(&self) -> bool {
        self.first_entry.is_some_and(|first| first <= self.snapshot)
    }

    /// Whether an entry has the format of the API v2.
    pub fn has_v2_entry(&self) -> bool {
        self.last_v2_entry > self.snapshot
    }
}

/// Returns the contents of all records of the given type.
fn of_kind<'a>(
    records: impl Iterator<Item = &'a [u8]>,
    kind: u64,
) -> impl Iterator<Item = &'a [u8]> {
    let wanted = move |record: &&[u8]| field(record, 1).is_some_and(|one| one.number == kind);
    records.filter(wanted).filter_map(|record| Some(field(record, 3)?.bytes))
}

/// Returns the records of a log, up to the first incomplete one. Each record has an 8-byte header:
/// seven bytes for the record's length, and one for the size of the padding. Zeros follow the last
/// record.
fn records(mut log: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = log.split_first_chunk::<8>()?;
        let word = u64::from_le_bytes(*length);
        let size = usize::try_from(word & 0x00ff_ffff_ffff_ffff).ok().filter(|size| *size > 0)?;
        let padding = if word >> 63 == 1 { usize::try_from(word >> 56 & 0x7).ok()? } else { 0 };
        let record = rest.get(..size)?;
        log = rest.get(size.checked_add(padding)?..).unwrap_or_default();
        Some(record)
    })
}

/// The value of one field in a protobuf message: a number or a byte string, depending on the
/// field's wire type.
pub(super) struct Field<'a> {
    pub(super) number: u64,
    bytes: &'a [u8],
}

/// Returns the field with the number `wanted` from a protobuf message. The parser supports only
/// numbers (varints) and byte strings, and returns `None` when it meets another wire type.
pub(super) fn field(mut message: &[u8], wanted: u64) -> Option<Field<'_>> {
    loop {
        let (tag, rest) = varint(message)?;
        let (number, rest) = varint(rest)?;
        let (bytes, rest) = match tag & 0x7 {
            0 => (&[][..], rest),
            2 => rest.split_at_checked(usize::try_from(number).ok()?)?,
            _ => return None,
        };
        if tag >> 3 == wanted {
            return Some(Field { number, bytes });
        }
        message = rest;
    }
}

fn varint(text: &[u8]) -> Option<(u64, &[u8])> {
    let mut value = 0_u64;
    for (n, byte) in text.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f).checked_shl(7 * u32::try_from(n).ok()?)?;
        if byte & 0x80 == 0 {
            return Some((value, text.get(n + 1..)?));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first bytes that etcd 3.4.23 wrote for member 8ddab73534be950c of cluster
    /// 8c2ff40632fd55ca.
    const LOG: [u8; 64] = [
        0x04, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x84, 0x08, 0x04, 0x10, 0x00, 0x00, 0x00, 0x00,
        0x00, 0x20, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x08, 0x01, 0x10, 0x97, 0x8b, 0xb5,
        0xcf, 0x0b, 0x1a, 0x16, 0x08, 0x8c, 0xaa, 0xfa, 0xa5, 0xd3, 0xe6, 0xad, 0xed, 0x8d, 0x01,
        0x10, 0xca, 0xab, 0xf5, 0x97, 0xe3, 0x80, 0xfd, 0x97, 0x8c, 0x01, 0x0e, 0x00, 0x00, 0x00,
        0x00, 0x00, 0x00, 0x82,
    ];

    #[test]
    fn ids_are_read_from_a_real_log() {
        let ids = Owner { member: 0x8dda_b735_34be_950c, cluster: 0x8c2f_f406_32fd_55ca };
        assert_eq!(owner(&LOG), Some(ids));
    }

    /// Builds a record of type `kind` in etcd's log format, with header and padding.
    fn record(kind: u8, holds: &[u8]) -> Vec<u8> {
        let mut record = vec![0x08, kind, 0x10, 0x00, 0x1a, holds.len() as u8];
        record.extend(holds);
        let padding = (8 - record.len() % 8) % 8;
        let flag = if padding > 0 { 0x80 | padding as u64 } else { 0 };
        let mut framed = (record.len() as u64 | flag << 56).to_le_bytes().to_vec();
        framed.extend(record);
        framed.resize(framed.len() + padding, 0);
        framed
    }

    #[test]
    fn end_of_log_comes_from_its_last_state() {
        let state = |term: u8, index: u8| record(3, &[0x08, term, 0x10, 0x07, 0x18, index]);
        let entry = record(2, &[0x08, 0x00]);
        let log = [LOG[..56].to_vec(), state(2, 5), entry.clone(), state(3, 9), entry].concat();
        assert_eq!(end(&log), Some(WalEnd { term: 3, index: 9 }));
        let ahead = [log.clone(), vec![0; 64]].concat();
        assert_eq!(end(&ahead), Some(WalEnd { term: 3, index: 9 }), "preallocated space");
        for cut in 0..log.len() {
            end(&log[..cut]);
        }
        assert_eq!(end(&LOG), None);
    }

    #[test]
    fn damaged_log_head_is_read_without_a_panic() {
        for end in 0..48 {
            assert_eq!(owner(&LOG[..end]), None, "{end} bytes");
        }
        for at in 0..LOG.len() {
            for byte in [0x00, 0x7f, 0x80, 0xff] {
                let mut log = LOG;
                log[at] = byte;
                // Any result is fine, as long as there is no panic.
                owner(&log);
            }
        }
        assert_eq!(owner(&[0xff; 64]), None);
    }

    #[test]
    fn v2_entry_counts_until_a_snapshot_covers_it() {
        let entry = |kind, index, tag| record(2, &[0x08, kind, 0x18, index, 0x22, 2, tag, 0]);
        let older = [entry(0, 4, 0x22), entry(0, 5, 0x12)].concat();
        for (snapshot, is_replayed) in [(4, true), (5, false)] {
            let change_of_members = entry(1, 7, 0x10);
            let mut replay = Replay::default();
            replay.add(
                &[entry(0, 6, 0x22), record(5, &[0x08, snapshot]), change_of_members].concat(),
            );
            assert!(!replay.is_complete() && !replay.has_v2_entry());

            replay.add(&older);
            assert!(replay.is_complete());
            assert_eq!(replay.has_v2_entry(), is_replayed, "{snapshot}");
        }
    }
}
