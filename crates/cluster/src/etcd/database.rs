//! Reads the version and the alarms from etcd's database or from a snapshot, without running etcd.
//!
//! The file has the format of bbolt: a tree of pages, whose leaves list buckets, which are trees
//! again. Free pages keep their old content, so a search for a text would also find outdated
//! values. Only a few small buckets are read, whatever the size of the file.
//!
//! etcd cannot do this for us: the operator's machine may have none, and an older etcd ignores the
//! version of a snapshot.

use serde::{Deserialize, Serialize};

use super::flags::Version;
use super::wal::field;

const MAGIC: u32 = 0xED0C_DAED;
/// The size of a page's header, of a bucket's header, and of each element in a page's index.
const HEADER: usize = 16;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
/// The most bytes that are read for one bucket. It also ends a cycle in a damaged file.
const BUCKET_BYTES_MAX: usize = 4 << 20;

/// An alarm of etcd. It is stored with the data, so a snapshot has it too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Alarm {
    /// The store is full.
    NoSpace,
    /// The data of the members differs.
    Corrupt,
}

/// What a database says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Database {
    /// The series of the oldest etcd in its cluster.
    pub cluster_version: Option<Version>,
    /// The series whose format it has. etcd records this from 3.6 on.
    pub storage_version: Option<Version>,
    /// The active alarms, each kind once.
    pub alarms: Vec<Alarm>,
    /// Whether authentication is enabled.
    pub has_auth: bool,
}

/// Returns so many bytes from an offset in the file, if it has them.
pub type ReadAt<'a> = &'a dyn Fn(u64, usize) -> Option<Vec<u8>>;

/// The keys and values of a bucket.
type Entries = Vec<(Vec<u8>, Vec<u8>)>;

impl Database {
    /// Returns `None` if the file is no database of etcd.
    pub fn read(read_at: ReadAt<'_>) -> Option<Database> {
        let first = Meta::read(read_at, 0)?;
        let second = Meta::read(read_at, first.page_size as u64);
        let meta = second.filter(|it| it.transaction > first.transaction).unwrap_or(first);
        let pages = Pages { read_at, size: meta.page_size };

        let buckets = pages.entries(pages.read(meta.root)?)?;
        let bucket = |name| match value(&buckets, name) {
            Some(header) => pages.bucket(header),
            None => Some(Entries::new()),
        };
        let version = |entries, key| Version::parse(str::from_utf8(value(entries, key)?).ok()?);

        let mut alarms = Vec::new();
        for (alarm_of_member, _) in bucket("alarm")? {
            match field(&alarm_of_member, 2).map(|kind| kind.number) {
                Some(1) => alarms.push(Alarm::NoSpace),
                Some(2) => alarms.push(Alarm::Corrupt),
                _ => {}
            }
        }
        alarms.sort();
        alarms.dedup();

        let of_cluster = bucket("cluster")?;
        let of_storage = bucket("meta")?;
        Some(Database {
            cluster_version: version(&of_cluster, "clusterVersion"),
            storage_version: version(&of_storage, "storageVersion"),
            alarms,
            has_auth: value(&bucket("auth")?, "authEnabled") == Some(&[1]),
        })
    }

    /// Like [`Database::read`], for a file in memory.
    pub fn of(file: &[u8]) -> Option<Database> {
        Database::read(&|offset, length| {
            Some(file.get(usize::try_from(offset).ok()?..)?.get(..length)?.to_vec())
        })
    }

    /// The series of the etcd that wrote it.
    pub fn version(&self) -> Option<Version> {
        self.storage_version.max(self.cluster_version)
    }
}

fn value<'a>(entries: &'a Entries, key: &str) -> Option<&'a [u8]> {
    entries.iter().find(|(found, _)| found == key.as_bytes()).map(|(_, value)| value.as_slice())
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn size_at(bytes: &[u8], offset: usize) -> Option<usize> {
    usize::try_from(u32::from_le_bytes(bytes_at(bytes, offset)?)).ok()
}

/// One of the first two pages. Transactions write them in turn.
struct Meta {
    page_size: usize,
    root: u64,
    transaction: u64,
}

impl Meta {
    fn read(read_at: ReadAt<'_>, offset: u64) -> Option<Meta> {
        let fields = read_at(offset + HEADER as u64, 56)?;
        if u32::from_le_bytes(bytes_at(&fields, 0)?) != MAGIC {
            return None;
        }
        Some(Meta {
            page_size: size_at(&fields, 8).filter(|size| *size >= 512)?,
            root: u64::from_le_bytes(bytes_at(&fields, 16)?),
            transaction: u64::from_le_bytes(bytes_at(&fields, 48)?),
        })
    }
}

struct Pages<'a> {
    read_at: ReadAt<'a>,
    size: usize,
}

impl Pages<'_> {
    /// Reads a page, and those into which it overflows.
    fn read(&self, number: u64) -> Option<Vec<u8>> {
        let offset = number.checked_mul(self.size as u64)?;
        let overflow = size_at(&(self.read_at)(offset, HEADER)?, 12)?;
        let length = overflow.checked_add(1)?.checked_mul(self.size)?;
        if length > BUCKET_BYTES_MAX {
            return None;
        }
        (self.read_at)(offset, length)
    }

    /// The header names the bucket's first page. A small bucket follows its header instead.
    fn bucket(&self, header: &[u8]) -> Option<Entries> {
        match u64::from_le_bytes(bytes_at(header, 0)?) {
            0 => self.entries(header.get(HEADER..)?.to_vec()),
            root => self.entries(self.read(root)?),
        }
    }

    fn entries(&self, root: Vec<u8>) -> Option<Entries> {
        let mut entries = Entries::new();
        let mut pending = vec![root];
        let mut budget = BUCKET_BYTES_MAX;
        while let Some(page) = pending.pop() {
            let kind = u16::from_le_bytes(bytes_at(&page, 8)?);
            let count = usize::from(u16::from_le_bytes(bytes_at(&page, 10)?));
            if kind != BRANCH && kind != LEAF {
                return None;
            }

            for position in 1..=count {
                let element = page.get(position * HEADER..)?;
                if kind == BRANCH {
                    let child = self.read(u64::from_le_bytes(bytes_at(element, 8)?))?;
                    budget = budget.checked_sub(child.len())?;
                    pending.push(child);
                } else {
                    let data = element.get(size_at(element, 4)?..)?;
                    let (key, rest) = data.split_at_checked(size_at(element, 8)?)?;
                    let value = rest.get(..size_at(element, 12)?)?;
                    budget = budget.checked_sub(key.len() + value.len())?;
                    entries.push((key.to_vec(), value.to_vec()));
                }
            }
        }
        Some(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SNAPSHOT: &[u8] = include_bytes!("../../../../tests/compat/snapshot-of-etcd-3.7.db");

    #[test]
    fn versions_are_read_from_a_real_snapshot() {
        let version = Version::parse("3.7.0");
        let wanted =
            Database { cluster_version: version, storage_version: version, ..Database::default() };
        assert_eq!(Database::of(SNAPSHOT), Some(wanted));
    }

    #[test]
    fn damaged_database_is_read_without_a_panic() {
        assert_eq!(Database::of(&SNAPSHOT[..8192]), None);
        assert_eq!(Database::of(&[7; 9000]), None);

        let mut file = SNAPSHOT.to_vec();
        for at in 0..file.len() {
            file[at] ^= 0xff;
            Database::of(&file);
            file[at] ^= 0xff;
        }
    }

    #[test]
    fn page_that_points_to_itself_is_rejected() {
        let mut page = vec![0; 512];
        page[8] = 1;
        page[10] = 1;
        let pages = Pages { read_at: &|_, length| Some(page[..length].to_vec()), size: 512 };
        assert_eq!(pages.entries(page.clone()), None);
    }
}
