//! The file of a manifest. Format 2 has a line for the header, and a line for each path. Format 1
//! is a single object, without times and stamps.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::contents::Selection;
use super::item::{BUFFER_BYTES, Item, Token};
use super::manifest::{Header, Manifest, Record};
use crate::names::ARCHIVE;
use quorate_base::ident::ResourceId;
use quorate_machine::resource_state::{state_file, write_state};

const VERSION: u32 = 2;

#[derive(Serialize, Deserialize)]
struct FirstLine<H> {
    v: u32,
    header: H,
}

/// The folder with the manifests of all archives.
pub(super) fn folder(state_dir: &Path) -> PathBuf {
    state_dir.join("kinds").join(ARCHIVE)
}

/// The manifest of a resource. One that moves to another directory starts afresh there.
pub(super) fn file(state_dir: &Path, id: &ResourceId, directory: &Path) -> PathBuf {
    let key = format!("{}\0{}", id.name(), directory.display());
    state_file(state_dir, &ResourceId::new(ARCHIVE, key))
}

fn read_lines(file: &Path) -> Option<io::Lines<BufReader<File>>> {
    Some(BufReader::with_capacity(BUFFER_BYTES, File::open(file).ok()?).lines())
}

fn decode_header(line: &str) -> Option<Header> {
    let line: FirstLine<Header> = serde_json::from_str(line).ok()?;
    (line.v == VERSION).then_some(line.header)
}

pub(super) fn read_header(file: &Path) -> Option<Header> {
    decode_header(&read_lines(file)?.next()?.ok()?)
}

fn read(file: &Path) -> Option<Manifest> {
    let mut lines = read_lines(file)?;
    let first = lines.next()?.ok()?;
    let Some(header) = decode_header(&first) else {
        return serde_json::from_str::<FormatOne>(&first).ok()?.migrate();
    };

    let mut records = Vec::new();
    for line in lines {
        records.push(serde_json::from_str(&line.ok()?).ok()?);
    }
    Some(Manifest { header, records, is_unsaved: false })
}

impl Manifest {
    /// Without a usable file, the resource starts afresh, and removes nothing.
    pub(super) fn load(file: &Path, directory: &Path) -> Manifest {
        let mut manifest = read(file).unwrap_or_default();
        manifest.header.directory = directory.to_owned();
        manifest
    }

    /// Writes the manifest, after the changes so far have reached the disk.
    pub(super) fn save(&mut self, file: &Path) -> io::Result<()> {
        let mut bytes = serde_json::to_vec(&FirstLine { v: VERSION, header: &self.header })?;
        for record in &self.records {
            bytes.push(b'\n');
            serde_json::to_writer(&mut bytes, record)?;
        }
        bytes.push(b'\n');

        write_state(file, &bytes).map_err(io::Error::other)?;
        self.is_unsaved = false;
        Ok(())
    }
}

#[derive(Deserialize)]
struct FormatOne {
    v: u32,
    sha256: String,
    selection: Selection,
    items: BTreeMap<PathBuf, Item>,
    /// The empty path stands for the directory of the resource.
    created: BTreeSet<PathBuf>,
    /// A path that is new in this release has no token here.
    outdated: BTreeMap<PathBuf, Vec<Token>>,
}

impl FormatOne {
    fn migrate(mut self) -> Option<Manifest> {
        if self.v != 1 {
            return None;
        }

        let record = |path: PathBuf, item, earlier: Option<Vec<Token>>| Record {
            item,
            pending: earlier.is_some(),
            shipped: earlier.as_ref().is_none_or(|tokens| !tokens.is_empty()),
            earlier: earlier.unwrap_or_default(),
            created: self.created.contains(&path),
            path,
            ..Record::default()
        };
        let mut records = Vec::new();
        for (path, item) in self.items {
            let earlier = self.outdated.remove(&path);
            records.push(record(path, Some(item), earlier));
        }
        for (path, earlier) in self.outdated {
            records.push(record(path, None, Some(earlier)));
        }

        let header = Header {
            created: self.created.contains(Path::new("")),
            digest: self.sha256,
            selection: self.selection,
            ..Header::default()
        };
        let mut manifest = Manifest { header, records, is_unsaved: true };
        manifest.sort();
        Some(manifest)
    }
}

/// Stores a path as text, or as a list of bytes if it is not UTF-8.
pub(super) mod any_path {
    use std::ffi::OsString;
    use std::os::unix::ffi::{OsStrExt, OsStringExt};
    use std::path::{Path, PathBuf};

    use serde::{Deserialize, Deserializer, Serializer};

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum StoredPath {
        Text(String),
        Bytes(Vec<u8>),
    }

    pub(crate) fn serialize<S: Serializer>(path: &Path, to: S) -> Result<S::Ok, S::Error> {
        match path.to_str() {
            Some(text) => to.serialize_str(text),
            None => to.serialize_bytes(path.as_os_str().as_bytes()),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<PathBuf, D::Error> {
        Ok(match StoredPath::deserialize(from)? {
            StoredPath::Text(text) => text.into(),
            StoredPath::Bytes(bytes) => OsString::from_vec(bytes).into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_TWO: &str = include_str!("samples/manifest-2.jsonl");

    fn load(text: &str) -> Manifest {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Manifest::load(file.path(), Path::new("/opt/app"))
    }

    #[test]
    fn stored_sample_is_read_and_written_the_same() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("manifest");
        load(FORMAT_TWO).save(&file).unwrap();
        assert_eq!(std::fs::read_to_string(file).unwrap(), FORMAT_TWO);
        assert_eq!(load(&FORMAT_TWO.replace(r#""v":2"#, r#""v":3"#)).records, []);
    }

    /// Older agents ignore these keys, so the format has kept its number.
    #[test]
    fn sample_with_optional_keys_is_read_and_written_the_same() {
        let sample = include_str!("samples/manifest-2-adopted.jsonl");
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("manifest");
        load(sample).save(&file).unwrap();
        assert_eq!(std::fs::read_to_string(file).unwrap(), sample);
    }

    #[test]
    fn first_format_keeps_its_unfinished_work() {
        let Manifest { header, records, .. } = load(include_str!("samples/manifest-1.json"));
        assert!(header.created && header.digest == "0a" && header.selection.strip == 1);

        let [link, directory, file, dropped] = &records[..] else { panic!("{records:?}") };
        assert!(link.pending && !link.shipped);
        assert!(directory.created && directory.shipped);
        assert!(file.shipped && !file.pending && !file.retime);
        assert!(dropped.pending && dropped.item.is_none());
        assert_eq!(dropped.earlier, [Token::File([0x2c; 32])]);
    }
}
