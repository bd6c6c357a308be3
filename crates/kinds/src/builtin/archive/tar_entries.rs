//! Walks through the entries of a tar archive, with the extensions of GNU tar and of pax.
//!
//! The library reads the fields of a header. Its own walk would fail at a volume label, and would
//! misread the sparse files of pax, and every extension that has a line break in it.

use std::io::{self, ErrorKind, Read};

use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

use super::error::ArchiveError;
use super::raw_entry::{ContentLimits, RawEntry, RawForm, Visitor, buffer_for};
use super::sparse::{self, Extent, FileContent};
use super::tar_extensions::{BLOCK_BYTES, TarExtensions};
use crate::shared::paths::entry::nanoseconds;

/// The long names and the extensions of one entry are held in memory.
const EXTENSION_BYTES_MAX: u64 = 16 << 20;
/// tar fills its last record with zeros. `tar -b 4096` makes records of 2 MiB.
const PADDING_BYTES_MAX: u64 = 256 << 20;

/// The types of entry that only GNU tar writes: with `-g`, with `--label`, and with `-M`.
const LISTED_DIRECTORY: u8 = b'D';
const VOLUME_LABEL: u8 = b'V';
const CONTINUED_FILE: u8 = b'M';

/// Whether the bytes start with a header that has the right checksum.
pub(super) fn starts_with_header(bytes: &[u8]) -> bool {
    let Some(block) = bytes.get(..BLOCK_BYTES) else { return false };
    let stored = Header::from_byte_slice(block);
    let mut computed = stored.clone();
    computed.set_cksum();
    stored.cksum().is_ok_and(|sum| computed.cksum().ok() == Some(sum))
}

/// Reads a stream that is no longer compressed.
pub(super) struct TarWalk<'a> {
    pub(super) stream: &'a mut dyn Read,
    pub(super) limits: &'a ContentLimits,
}

impl TarWalk<'_> {
    pub(super) fn each_entry(mut self, visit: Visitor<'_>) -> Result<(), ArchiveError> {
        let mut extensions = TarExtensions::default();
        // Manifests store these numbers, so the way of counting must not change.
        let mut number = 0;
        while let Some(header) = self.next_header(number == 0 && extensions.bytes == 0)? {
            if !self.read_extension(&header, &mut extensions).map_err(ArchiveError::unreadable)? {
                self.read_entry(number, &header, &std::mem::take(&mut extensions), visit)?;
                number += 1;
            }
        }

        // Reading on checks the sum of a compressed stream.
        let rest = io::copy(&mut self.stream.take(PADDING_BYTES_MAX), &mut io::sink());
        rest.map(drop).map_err(ArchiveError::unreadable)
    }

    /// Returns `None` at the block of zeros that ends an archive.
    fn next_header(&mut self, is_first: bool) -> Result<Option<Header>, ArchiveError> {
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        let read = self.stream.take(BLOCK_BYTES as u64).read_to_end(&mut block);
        read.map_err(ArchiveError::unreadable)?;

        if block == [0; BLOCK_BYTES] {
            Ok(None)
        } else if starts_with_header(&block) {
            Ok(Some(Header::from_byte_slice(&block).clone()))
        } else if is_first {
            Err(ArchiveError::UnknownFormat)
        } else if block.len() < BLOCK_BYTES {
            Err(ArchiveError::unreadable(ErrorKind::UnexpectedEof.into()))
        } else {
            Err(ArchiveError::damaged("a header has a wrong checksum"))
        }
    }

    /// Returns false, and reads nothing, if the header is not that of an extension.
    fn read_extension(&mut self, header: &Header, all: &mut TarExtensions) -> io::Result<bool> {
        let key = match header.entry_type() {
            EntryType::GNULongName => Some("path"),
            EntryType::GNULongLink => Some("linkpath"),
            EntryType::XHeader => None,
            _ => return Ok(false),
        };

        let size = header.entry_size()?;
        all.bytes = all.bytes.saturating_add(size).saturating_add(BLOCK_BYTES as u64);
        if all.bytes > EXTENSION_BYTES_MAX {
            return Err(io::Error::other("the extensions of an entry are too long"));
        }
        let mut data = vec![0; (size as usize).next_multiple_of(BLOCK_BYTES)];
        self.stream.read_exact(&mut data)?;
        data.truncate(size as usize);

        match key {
            Some(key) => all.add_name(key, &data),
            None => {
                all.add_pax(&data).ok_or_else(|| io::Error::other("an extension is invalid"))?
            }
        }
        Ok(true)
    }

    fn read_entry(
        &mut self,
        number: usize,
        header: &Header,
        extensions: &TarExtensions,
        visit: Visitor<'_>,
    ) -> Result<(), ArchiveError> {
        let unreadable = ArchiveError::unreadable;
        let stored_bytes = stored_size(header, extensions).map_err(unreadable)?;
        let old_map = self.read_old_sparse_map(header).map_err(unreadable)?;
        let mut data = self.stream.take(stored_bytes);
        let map = match old_map {
            Some(map) => Some(map),
            None => sparse::map_of_pax(extensions, &mut data).map_err(unreadable)?,
        };

        let is_sparse = map.is_some();
        let map = map.unwrap_or_else(|| sparse::SparseMap::without_holes(stored_bytes));
        let size = map.file_bytes;
        self.limits.admit(number, size.max(stored_bytes).saturating_add(extensions.bytes))?;

        let name = extensions.value("GNU.sparse.name").or(extensions.value("path"));
        let name = name.map_or_else(|| header.path_bytes().into_owned(), Vec::from);
        if let Some(form) = form_of(header, extensions, &name)? {
            let mode = header.mode().map_err(unreadable)?;
            let modified = time_of(header, extensions);
            let content = FileContent::new(&mut data, map).map_err(unreadable)?;
            let entry = RawEntry { number, name, form, mode, modified, is_sparse };
            visit(entry, &mut buffer_for(size, content))?;
        }

        let rest = data.limit().saturating_add(stored_bytes.wrapping_neg() % BLOCK_BYTES as u64);
        io::copy(&mut self.stream.take(rest), &mut io::sink()).map_err(unreadable)?;
        Ok(())
    }

    /// GNU's own format has the map in the header, and in further blocks before the data.
    fn read_old_sparse_map(&mut self, header: &Header) -> io::Result<Option<sparse::SparseMap>> {
        if !header.entry_type().is_gnu_sparse() {
            return Ok(None);
        }
        let gnu = header.as_gnu().ok_or_else(sparse::invalid_map)?;

        let mut map = sparse::SparseMap::new(gnu.real_size()?);
        let mut add = |extents: &[GnuSparseHeader]| -> io::Result<()> {
            for extent in extents.iter().filter(|extent| !extent.is_empty()) {
                map.add(Extent { offset: extent.offset()?, bytes: extent.length()? })?;
            }
            Ok(())
        };
        add(&gnu.sparse)?;

        let mut has_more = gnu.is_extended();
        while has_more {
            let mut block = GnuExtSparseHeader::new();
            self.stream.read_exact(block.as_mut_bytes())?;
            add(&block.sparse)?;
            has_more = block.is_extended() && !block.sparse[0].is_empty();
        }
        Ok(Some(map))
    }
}

/// How many bytes of data follow the header.
fn stored_size(header: &Header, extensions: &TarExtensions) -> io::Result<u64> {
    if let Some(size) = extensions.number("size")? {
        return Ok(size);
    }
    // A label leaves the field empty. For links and directories, tar ignores it.
    let has_no_data = matches!(header.entry_type(), EntryType::Link | EntryType::Directory);
    if has_no_data || header.as_old().size == [0; 12] { Ok(0) } else { header.entry_size() }
}

/// Returns `None` for an entry that only describes the archive.
fn form_of(
    header: &Header,
    extensions: &TarExtensions,
    name: &[u8],
) -> Result<Option<RawForm>, ArchiveError> {
    let target = || match extensions.value("linkpath") {
        Some(target) => target.to_vec(),
        None => header.link_name_bytes().unwrap_or_default().into_owned(),
    };
    if extensions.value("GNU.volume.filename").is_some() {
        return Err(ArchiveError::Volume);
    }

    Ok(Some(match header.entry_type() {
        EntryType::XGlobalHeader => return Ok(None),
        EntryType::Directory => RawForm::Directory,
        EntryType::Regular if name.ends_with(b"/") => RawForm::Directory,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => RawForm::File,
        EntryType::Symlink => RawForm::Link(target()),
        EntryType::Link => RawForm::HardLink(target()),
        EntryType::Char | EntryType::Block | EntryType::Fifo => RawForm::Special,
        other => match other.as_byte() {
            VOLUME_LABEL => return Ok(None),
            LISTED_DIRECTORY => RawForm::Directory,
            CONTINUED_FILE => return Err(ArchiveError::Volume),
            _ => RawForm::Unknown,
        },
    }))
}

/// The header has whole seconds, and an extension may have the exact time.
fn time_of(header: &Header, extensions: &TarExtensions) -> Option<i64> {
    let exact = extensions.value("mtime").and_then(parse_seconds);
    exact.or(header.mtime().ok().map(|seconds| nanoseconds(seconds.cast_signed(), 0)))
}

/// Reads a number such as `1577836800.25`.
fn parse_seconds(text: &[u8]) -> Option<i64> {
    let text = str::from_utf8(text).ok()?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    format!("{whole}{fraction:0<9.9}").parse().ok()
}
