//! Reads the entries of a tar or zip archive. Its first bytes tell its format.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder};
use lzma_rust2::XzReader;
use rawzip::time::{UtcDateTime, ZipDateTimeKind};
use rawzip::{CompressionMethod, RECOMMENDED_BUFFER_SIZE, ZipArchive};
use tar::EntryType;
use tokio_util::sync::CancellationToken;

use super::error::ArchiveError;
use super::item::BUFFER_BYTES;
use super::zstd::ZstdReader;
use crate::kinds::file::entry::nanoseconds;
use crate::kinds::file::root::go_on;

/// Each entry takes memory in every run, and each directory takes a watch.
pub(super) const ENTRIES_MAX: usize = 200_000;
/// The library holds the long names and the extensions of a tar entry in memory.
const HEADER_BYTES_MAX: u64 = 1 << 20;
/// `xz -9` needs 65 MiB.
const XZ_MEMORY_KIB_MAX: u32 = 256 << 10;
/// One byte more than the kernel allows for the target of a link.
const TARGET_BYTES_READ: u64 = 4096;

/// An entry as the archive has it. Nothing in it is checked.
pub(super) struct RawEntry {
    /// How many entries come before it.
    pub(super) number: usize,
    pub(super) name: Vec<u8>,
    pub(super) form: RawForm,
    pub(super) mode: u32,
    /// In nanoseconds since 1970.
    pub(super) modified: Option<i64>,
}

pub(super) enum RawForm {
    File,
    Directory,
    Link(Vec<u8>),
    HardLink(Vec<u8>),
    Special,
}

/// Gets each entry with its content.
type Visitor<'v> = &'v mut dyn FnMut(RawEntry, &mut dyn BufRead) -> Result<(), ArchiveError>;

/// Reads an archive once, within its limits.
pub(super) struct ArchiveReader<'a> {
    bytes_max: u64,
    cancel: &'a CancellationToken,
    /// The sizes of all entries so far.
    bytes: Cell<u64>,
    /// How many more bytes the present entry or header may yield.
    room: Cell<u64>,
}

/// Reads no more than [`ArchiveReader::room`] allows.
struct Limited<'a> {
    from: Box<dyn Read + 'a>,
    limits: &'a ArchiveReader<'a>,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        go_on(self.limits.cancel)?;
        let count = self.from.read(buffer)?;
        let room = self.limits.room.get().checked_sub(count as u64);
        self.limits.room.set(room.ok_or_else(|| io::Error::other("an entry is too long"))?);
        Ok(count)
    }
}

impl<'a> ArchiveReader<'a> {
    pub(super) fn new(bytes_max: u64, cancel: &'a CancellationToken) -> Self {
        ArchiveReader { bytes_max, cancel, bytes: Cell::new(0), room: Cell::new(HEADER_BYTES_MAX) }
    }

    pub(super) fn each_entry(
        &self,
        mut file: &File,
        visit: Visitor<'_>,
    ) -> Result<(), ArchiveError> {
        file.rewind()?;
        let mut buffered = BufReader::with_capacity(BUFFER_BYTES, file);
        let stream: Box<dyn Read> = match buffered.fill_buf()? {
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => return self.read_zip(file, visit),
            [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(buffered)),
            [0xfd, b'7', b'z', b'X', b'Z', ..] => {
                Box::new(XzReader::new_mem_limit(buffered, true, XZ_MEMORY_KIB_MAX))
            }
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => Box::new(MultiBzDecoder::new(buffered)),
            // The output of pzstd starts with a frame that readers skip.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Box::new(ZstdReader::new(buffered))
            }
            _ => Box::new(buffered),
        };

        let from = Box::new(BufReader::with_capacity(BUFFER_BYTES, stream));
        match self.read_tar(Limited { from, limits: self }, visit) {
            // A zip archive may follow a script or a program that starts it.
            Err(ArchiveError::UnknownFormat) if ends_as_zip(file)? => self.read_zip(file, visit),
            result => result,
        }
    }

    /// Counts an entry by the size that it claims, and holds it to that size.
    fn admit(&self, number: usize, size: u64) -> Result<(), ArchiveError> {
        self.bytes.set(self.bytes.get().saturating_add(size));
        self.room.set(size);
        if number >= ENTRIES_MAX {
            return Err(ArchiveError::TooMany);
        }
        if self.bytes.get() > self.bytes_max {
            return Err(ArchiveError::TooLarge);
        }
        Ok(())
    }

    fn read_tar(&self, stream: Limited<'_>, visit: Visitor<'_>) -> Result<(), ArchiveError> {
        let mut archive = tar::Archive::new(stream);
        for (number, entry) in archive.entries()?.enumerate() {
            let mut entry = match entry {
                Err(_) if number == 0 => return Err(ArchiveError::UnknownFormat),
                entry => entry.map_err(ArchiveError::damaged)?,
            };
            let header_bytes = HEADER_BYTES_MAX - self.room.get();
            self.admit(number, entry.size().saturating_add(header_bytes))?;

            let name = entry.path_bytes().into_owned();
            let target = entry.link_name_bytes().unwrap_or_default().into_owned();
            let form = match entry.header().entry_type() {
                EntryType::XGlobalHeader => None,
                EntryType::Directory => Some(RawForm::Directory),
                EntryType::Regular if name.ends_with(b"/") => Some(RawForm::Directory),
                EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                    Some(RawForm::File)
                }
                EntryType::Symlink => Some(RawForm::Link(target)),
                EntryType::Link => Some(RawForm::HardLink(target)),
                _ => Some(RawForm::Special),
            };
            if let Some(form) = form {
                let mode = entry.header().mode().map_err(ArchiveError::damaged)?;
                let modified = tar_time(&mut entry);
                let size = entry.size();
                let raw = RawEntry { number, name, form, mode, modified };
                visit(raw, &mut buffer_for(size, &mut entry))?;
            }

            io::copy(&mut entry, &mut io::sink()).map_err(ArchiveError::damaged)?;
            self.room.set(HEADER_BYTES_MAX);
        }

        // The library takes the end of the data for the end of the archive. Reading on also checks
        // the sum of a compressed stream.
        match io::copy(&mut archive.into_inner(), &mut io::sink()) {
            Ok(0) => Err(ArchiveError::damaged("it ends too early")),
            rest => rest.map(drop).map_err(ArchiveError::damaged),
        }
    }

    fn read_zip(&self, file: &File, visit: Visitor<'_>) -> Result<(), ArchiveError> {
        let mut buffer = vec![0; RECOMMENDED_BUFFER_SIZE];
        let archive =
            ZipArchive::from_file(file.try_clone()?, &mut buffer).map_err(ArchiveError::damaged)?;
        let mut records = archive.entries(&mut buffer);
        for number in 0.. {
            let Some(record) = records.next_entry().map_err(ArchiveError::damaged)? else { break };
            self.admit(number, record.uncompressed_size_hint())?;
            if record.flags().is_encrypted() {
                return Err(ArchiveError::Encrypted);
            }

            let entry = archive.get_entry(record.wayfinder()).map_err(ArchiveError::damaged)?;
            let packed = buffer_for(record.compressed_size_hint(), entry.reader());
            let unpacked: Box<dyn Read> = match record.compression_method() {
                CompressionMethod::STORE => Box::new(packed),
                CompressionMethod::DEFLATE => Box::new(DeflateDecoder::new(packed)),
                CompressionMethod::BZIP2 => Box::new(MultiBzDecoder::new(packed)),
                CompressionMethod::ZSTD => Box::new(ZstdReader::new(packed)),
                other => return Err(ArchiveError::Compression(other.to_string())),
            };
            let mut content =
                Limited { from: Box::new(entry.verifying_reader(unpacked)), limits: self };

            // Some programs of Windows separate directories with backslashes.
            let name = record.file_path().as_bytes().iter();
            let name = Vec::from_iter(name.map(|byte| if *byte == b'\\' { b'/' } else { *byte }));
            let form = if name.ends_with(b"/") {
                RawForm::Directory
            } else if record.mode().is_symlink() {
                let mut target = Vec::new();
                content.by_ref().take(TARGET_BYTES_READ).read_to_end(&mut target)?;
                RawForm::Link(target)
            } else {
                RawForm::File
            };
            let mode = zip_mode(record.mode().permissions(), &form);
            let modified = zip_time(&record.last_modified());
            let raw = RawEntry { number, name, form, mode, modified };
            visit(raw, &mut buffer_for(record.uncompressed_size_hint(), content))?;
        }
        Ok(())
    }
}

/// Most entries are small, and a large buffer would be cleared for each of them.
fn buffer_for<R: Read>(size: u64, content: R) -> BufReader<R> {
    BufReader::with_capacity(size.clamp(1, BUFFER_BYTES as u64) as usize, content)
}

fn ends_as_zip(file: &File) -> io::Result<bool> {
    let mut buffer = vec![0; RECOMMENDED_BUFFER_SIZE];
    Ok(ZipArchive::from_file(file.try_clone()?, &mut buffer).is_ok())
}

/// The header has whole seconds, and an extension may have the exact time.
fn tar_time(entry: &mut tar::Entry<'_, Limited<'_>>) -> Option<i64> {
    let seconds = entry.header().mtime().ok();
    let mut extensions = entry.pax_extensions().ok().flatten().into_iter().flatten().flatten();
    let exact = extensions.find(|extension| extension.key_bytes() == b"mtime");
    let exact = exact.and_then(|extension| parse_seconds(extension.value().ok()?));
    exact.or(seconds.map(|seconds| nanoseconds(seconds.cast_signed(), 0)))
}

/// Reads a number such as `1577836800.25`.
fn parse_seconds(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    format!("{whole}{fraction:0<9.9}").parse().ok()
}

/// A time without a zone counts as UTC, so that it is the same on all hosts.
fn zip_time(time: &ZipDateTimeKind) -> Option<i64> {
    let utc = UtcDateTime::from_components(
        time.year(),
        time.month(),
        time.day(),
        time.hour(),
        time.minute(),
        time.second(),
        0,
    )?;
    Some(nanoseconds(utc.to_unix(), time.nanosecond().into()))
}

/// Many programs store no mode in a zip archive, or one that lets all users write.
fn zip_mode(stored: u32, form: &RawForm) -> u32 {
    let mode = if stored & 0o777 == 0 { 0o644 } else { stored & 0o755 };
    if matches!(form, RawForm::Directory) { mode | ((mode & 0o444) >> 2) } else { mode }
}
