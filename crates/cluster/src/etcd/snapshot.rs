//! Rules for snapshot files: how they are named, which files are kept, when the next snapshot is
//! due, and whether a file is complete.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::time;

/// How many snapshots are kept in a state directory. The limit applies separately to manual and to
/// automatic snapshots.
pub const KEPT: usize = 5;
/// The file name of a manually requested snapshot contains this word.
pub const ASKED: &str = "asked";
/// The disk space, in bytes, that snapshots must leave free for etcd. The write-ahead log of etcd
/// grows in files of 64 MiB, and etcd exits if it cannot write the next file.
pub const RESERVE: u64 = 256 << 20;
/// How often a host saves an automatic snapshot of etcd's data, in seconds.
pub const EVERY: u64 = 6 * 3600;
/// How long a host waits before its first snapshot, in seconds. A new cluster holds little data, so
/// the first snapshot is not urgent.
pub const FIRST: u64 = 600;
/// The shortest time between two snapshots, in seconds.
const SHORTEST: u64 = 3600;
/// The size of the hash that etcd appends to the database.
pub const HASH: usize = 32;
/// The file name extension of snapshot files.
const END: &str = ".db";

/// A snapshot in a state directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The absolute path of the snapshot's file.
    pub file: String,
    /// The time when the snapshot was saved, in seconds since 1970.
    pub at: u64,
    /// Why the snapshot was saved.
    pub why: String,
    /// The snapshot's size in bytes.
    pub bytes: u64,
    /// Whether the file is complete, as verified by its hash.
    pub whole: bool,
}

/// The name of a snapshot's file. Names sort by age.
pub fn name(at: u64, why: &str) -> String {
    let kept = |c: &char| c.is_ascii_digit();
    let date: String = time::date(at).chars().filter(kept).collect();
    format!("{}T{}Z-{at}-{why}{END}", &date[..8], &date[8..])
}

/// Reads a snapshot's file name to find out when and why the snapshot was saved. Returns `None` if
/// the file is not a snapshot.
pub fn parse(name: &str) -> Option<(u64, String)> {
    let mut parts = name.strip_suffix(END)?.splitn(3, '-');
    let (date, at, why) = (parts.next()?, parts.next()?.parse().ok()?, parts.next()?);
    (self::name(at, why).starts_with(date) && !why.is_empty()).then(|| (at, why.to_owned()))
}

/// Sorts the names of snapshots by age, the oldest first. Returns two lists: manually requested
/// snapshots and automatic snapshots. Other files are ignored.
fn by_age(names: &[String]) -> (Vec<&String>, Vec<&String>) {
    let mut all: Vec<(u64, String, &String)> =
        names.iter().filter_map(|name| parse(name).map(|(at, why)| (at, why, name))).collect();
    all.sort();
    let (asked, automatic): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| one.1 == ASKED);
    let names = |all: Vec<(u64, String, _)>| all.into_iter().map(|(.., name)| name).collect();
    (names(asked), names(automatic))
}

/// Returns the names of the old snapshots to delete. Manual and automatic snapshots are counted
/// separately, so an automatic snapshot never causes the deletion of a manual one.
pub fn surplus(names: &[String]) -> Vec<String> {
    let (asked, automatic) = by_age(names);
    let oldest = |all: Vec<&String>| {
        let count = all.len().saturating_sub(KEPT);
        all.into_iter().take(count).cloned().collect::<Vec<_>>()
    };
    [oldest(asked), oldest(automatic)].concat()
}

/// Returns the names of the snapshots to delete in order to free `missing` bytes. Only automatic
/// snapshots are selected, the oldest first. The parameter `least` is the minimum number of
/// automatic snapshots to keep.
pub fn make_room(sizes: &[(String, u64)], missing: u64, least: usize) -> Vec<String> {
    let names: Vec<String> = sizes.iter().map(|(name, _)| name.clone()).collect();
    let (_, automatic) = by_age(&names);
    let may_go = automatic.len().saturating_sub(least);
    let size = |name: &String| sizes.iter().find(|one| one.0 == *name).map_or(0, |one| one.1);
    let mut freed = 0;
    let mut gone = Vec::new();
    for name in automatic.into_iter().take(may_go) {
        if freed >= missing {
            break;
        }
        freed += size(name);
        gone.push(name.clone());
    }
    gone
}

/// Returns the seconds until this voter's next snapshot.
///
/// The voters take turns, so that they are not all busy or out of disk space at the same time. The
/// turn depends on `rank`, the voter's position in the list of voters.
///
/// The first snapshot is due [`FIRST`] seconds after the agent's start, plus a delay that grows
/// with `rank`. The parameter `age` says how many seconds ago the agent started.
///
/// Snapshots with a date in the future are ignored, so that a temporarily wrong clock cannot stop
/// the schedule.
pub fn next_in(names: &[String], now: u64, age: u64, (rank, voters): (usize, usize)) -> u64 {
    let (rank, voters) = (rank as u64, (voters as u64).max(1));
    let newest = names.iter().filter_map(|name| Some(parse(name)?.0)).filter(|at| *at <= now).max();
    let Some(newest) = newest else {
        return (FIRST + rank * SHORTEST / voters).saturating_sub(age);
    };
    let earliest = newest + SHORTEST;
    let turn = EVERY * rank / voters;
    let next = earliest + (turn + EVERY - earliest % EVERY) % EVERY;
    next.saturating_sub(now)
}

/// Checks the hash of a snapshot that arrives in pieces. The last bytes contain the expected hash.
#[derive(Default)]
pub struct Check {
    hash: Sha256,
    tail: Vec<u8>,
    bytes: u64,
}

impl Check {
    /// Adds the next piece of the snapshot to the check.
    pub fn take(&mut self, piece: &[u8]) {
        self.bytes += piece.len() as u64;
        self.tail.extend_from_slice(piece);
        let known = self.tail.len().saturating_sub(HASH);
        self.hash.update(&self.tail[..known]);
        self.tail.drain(..known);
    }

    /// Returns how many bytes have been passed to [`Check::take`] so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the snapshot is complete and has the correct hash.
    pub fn whole(self) -> bool {
        // A complete file consists of the database and then the hash. The database's size is a
        // multiple of 512 bytes. So the file size modulo 512 must equal the size of the hash.
        self.bytes % 512 == HASH as u64 && self.hash.finalize().as_slice() == self.tail
    }
}

/// The first bytes of a snapshot's hash. The UUID of a restored cluster ends in them, so each of
/// its hosts can tell which snapshot it comes from, even while no agent runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin([u8; 6]);

impl Origin {
    /// Reads the end of a snapshot, which is its hash.
    pub fn of(snapshot: &[u8]) -> Option<Origin> {
        Some(Origin(*snapshot.last_chunk::<HASH>()?.first_chunk()?))
    }

    /// Turns a random UUID into that of a restored cluster.
    pub fn stamp(self, random: Uuid) -> Uuid {
        let mut bytes = random.into_bytes();
        bytes[10..].copy_from_slice(&self.0);
        Uuid::from_bytes(bytes)
    }

    /// Whether the cluster with this UUID was restored from the snapshot.
    pub fn has_created(self, cluster: &str) -> bool {
        Uuid::parse_str(cluster).is_ok_and(|uuid| uuid.as_bytes().ends_with(&self.0))
    }
}

/// Whether a key or a value in the snapshot has this text, or has had it lately. etcd's database
/// neither splits nor compresses them, so a machine without etcd can look for an ID.
pub fn mentions(snapshot: &[u8], text: &str) -> bool {
    !text.is_empty() && memchr::memmem::find(snapshot, text.as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(pages: usize) -> Vec<u8> {
        let mut bytes = vec![7; 512 * pages];
        let hash = Sha256::digest(&bytes);
        bytes.extend_from_slice(&hash);
        bytes
    }

    #[test]
    fn uuid_of_a_restored_cluster_names_only_its_snapshot() {
        let origin = Origin::of(&snapshot(1)).unwrap();
        let uuid = origin.stamp(Uuid::max()).to_string();

        assert!(uuid.starts_with("ffffffff-ffff-ffff-ffff-"), "{uuid}");
        assert!(origin.has_created(&uuid));
        assert!(!Origin::of(&snapshot(2)).unwrap().has_created(&uuid));
    }

    fn whole(bytes: &[u8], piece: usize) -> bool {
        let mut check = Check::default();
        bytes.chunks(piece).for_each(|piece| check.take(piece));
        assert_eq!(check.bytes(), bytes.len() as u64);
        check.whole()
    }

    #[test]
    fn only_complete_snapshots_pass_the_check() {
        let good = snapshot(3);
        for piece in [1, 31, 32, 33, 512, 4096] {
            assert!(whole(&good, piece), "{piece}");
        }
        let mut flipped = good.clone();
        flipped[100] ^= 1;
        assert!(!whole(&flipped, 32));
        assert!(!whole(&good[..good.len() - 1], 32));
        assert!(!whole(&good[..1024], 32));
        assert!(!whole(&[], 1));
    }

    #[test]
    fn names_tell_when_and_why_and_sort_by_age() {
        let name = name(1_795_344_000, "before-size");
        assert_eq!(name, "20261122T104000Z-1795344000-before-size.db");
        assert_eq!(parse(&name), Some((1_795_344_000, "before-size".into())));
        for other in ["notes.txt", "a-1-b.db", "20261122T104000Z-1795344000-.db", "x.db"] {
            assert_eq!(parse(other), None, "{other}");
        }
    }

    #[test]
    fn newest_five_snapshots_of_each_kind_are_kept() {
        let mut names: Vec<String> = (1..=7).map(|n| name(n * 100, "scheduled")).collect();
        names.push("precious.db".into());
        names.push(name(1, ASKED));
        names.reverse();
        assert_eq!(surplus(&names), [name(100, "scheduled"), name(200, "scheduled")]);
        assert!(surplus(&names[..4]).is_empty());
    }

    #[test]
    fn voters_take_turns_every_six_hours_whatever_the_clock_does() {
        let began = 100 * EVERY;
        let all = [name(1_000, "asked"), name(began, "scheduled")];
        let due = |rank| began + next_in(&all, began, 0, (rank, 3));
        assert_eq!(
            [due(0), due(1), due(2)].map(|at| at - began),
            [EVERY, EVERY / 3, 2 * EVERY / 3]
        );
        for rank in 0..3 {
            let next = due(rank);
            assert!((SHORTEST..=EVERY + SHORTEST).contains(&(next - began)), "{rank}");
            let again = next_in(&[name(next, "scheduled")], next, 0, (rank, 3));
            assert_eq!(again, EVERY, "{rank}");
            assert_eq!(next_in(&all, next + 1, 0, (rank, 3)), 0, "{rank}");
        }
        for names in [&[][..], &all] {
            // The loop tests two cases: there are no snapshots, or all snapshots are dated in the
            // future because the clock was set back. In both cases, the next snapshot is due
            // `FIRST` seconds after the agent's start.
            assert_eq!(next_in(names, 7, 0, (0, 3)), FIRST);
            assert_eq!(next_in(names, 7, FIRST - 5, (0, 3)), 5);
            assert_eq!(next_in(names, 7, FIRST, (0, 3)), 0);
        }
    }

    #[test]
    fn old_automatic_snapshots_make_room_for_etcd() {
        let sizes: Vec<(String, u64)> = [(100, "scheduled"), (200, ASKED), (300, "before-size")]
            .iter()
            .chain(&[(400, "scheduled")])
            .map(|(at, why)| (name(*at, why), 10))
            .collect();
        let gone = |missing, least| make_room(&sizes, missing, least);
        assert!(gone(0, 1).is_empty());
        assert_eq!(gone(5, 1), [name(100, "scheduled")]);
        assert_eq!(gone(99, 1), [name(100, "scheduled"), name(300, "before-size")]);
        assert_eq!(gone(99, 0).len(), 3, "requested snapshots are kept");
    }
}
