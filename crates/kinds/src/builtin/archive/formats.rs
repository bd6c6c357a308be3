//! Reads the entries of a tar or zip archive. Its first bytes tell its format.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::DeflateDecoder;
use rawzip::time::{UtcDateTime, ZipDateTimeKind};
use rawzip::{CompressionMethod, RECOMMENDED_BUFFER_SIZE, ZipArchive};
use tokio_util::sync::CancellationToken;

use super::compression::decompressed;
use super::error::ArchiveError;
use super::item::BUFFER_BYTES;
use super::raw_entry::{ContentLimits, RawEntry, RawForm, Visitor, buffer_for};
use super::tar_entries::TarWalk;
use super::zstd::ZstdReader;
use crate::shared::paths::entry::nanoseconds;
use quorate_machine::cancellation::fail_if_cancelled;

/// One byte more than the kernel allows for the target of a link.
const TARGET_BYTES_READ: u64 = 4096;

/// Reads an archive once, within its limits.
pub(super) struct ArchiveReader<'a> {
    limits: ContentLimits,
    cancel: &'a CancellationToken,
}

/// Reads until the run is cancelled, and no more than `room` bytes.
struct Limited<'a> {
    from: Box<dyn Read + 'a>,
    room: u64,
    cancel: &'a CancellationToken,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        fail_if_cancelled(self.cancel)?;
        let count = self.from.read(buffer)?;
        let room = self.room.checked_sub(count as u64);
        self.room = room.ok_or_else(|| io::Error::other("an entry is too long"))?;
        Ok(count)
    }
}

impl<'a> ArchiveReader<'a> {
    pub(super) fn new(bytes_max: u64, cancel: &'a CancellationToken) -> Self {
        ArchiveReader { limits: ContentLimits::new(bytes_max), cancel }
    }

    pub(super) fn each_entry(
        &self,
        mut file: &File,
        visit: Visitor<'_>,
    ) -> Result<(), ArchiveError> {
        file.rewind()?;
        let mut buffered = BufReader::with_capacity(BUFFER_BYTES, file);
        if let [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] = buffered.fill_buf()? {
            return self.read_zip(file, visit);
        }

        let from = Box::new(BufReader::with_capacity(BUFFER_BYTES, decompressed(buffered)?));
        let mut stream = Limited { from, room: u64::MAX, cancel: self.cancel };
        let walk = TarWalk { stream: &mut stream, limits: &self.limits };
        match walk.each_entry(visit) {
            // A zip archive may follow a script or a program that starts it.
            Err(ArchiveError::UnknownFormat) if ends_as_zip(file)? => self.read_zip(file, visit),
            result => result,
        }
    }

    fn read_zip(&self, file: &File, visit: Visitor<'_>) -> Result<(), ArchiveError> {
        let mut buffer = vec![0; RECOMMENDED_BUFFER_SIZE];
        let archive =
            ZipArchive::from_file(file.try_clone()?, &mut buffer).map_err(ArchiveError::damaged)?;
        let mut records = archive.entries(&mut buffer);
        for number in 0.. {
            let Some(record) = records.next_entry().map_err(ArchiveError::damaged)? else { break };
            self.limits.admit(number, record.uncompressed_size_hint())?;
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
            let mut content = Limited {
                from: Box::new(entry.verifying_reader(unpacked)),
                room: record.uncompressed_size_hint(),
                cancel: self.cancel,
            };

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
            let raw = RawEntry { number, name, form, mode, modified, is_sparse: false };
            visit(raw, &mut buffer_for(record.uncompressed_size_hint(), content))?;
        }
        Ok(())
    }
}

fn ends_as_zip(file: &File) -> io::Result<bool> {
    let mut buffer = vec![0; RECOMMENDED_BUFFER_SIZE];
    Ok(ZipArchive::from_file(file.try_clone()?, &mut buffer).is_ok())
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
