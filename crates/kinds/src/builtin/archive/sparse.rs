//! Reads and writes files with holes. An archive has only their data, and a map of its places.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, Write};

use super::tar_extensions::{BLOCK_BYTES, TarExtensions, decimal};

/// A map is held in memory.
const EXTENTS_MAX: usize = 1 << 20;
/// No number of 64 bits has more.
const DIGITS_MAX: usize = 20;
/// The smallest hole that most file systems can have.
const HOLE_BYTES: usize = 4096;

/// A part of a file that has data.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    pub(super) offset: u64,
    pub(super) bytes: u64,
}

pub(super) struct SparseMap {
    pub(super) file_bytes: u64,
    extents: VecDeque<Extent>,
}

pub(super) fn invalid_map() -> io::Error {
    io::Error::other("the map of a sparse file is invalid")
}

impl SparseMap {
    pub(super) fn new(file_bytes: u64) -> Self {
        SparseMap { file_bytes, extents: VecDeque::new() }
    }

    pub(super) fn without_holes(bytes: u64) -> Self {
        SparseMap { file_bytes: bytes, extents: VecDeque::from([Extent { offset: 0, bytes }]) }
    }

    /// Adds an extent, which must lie after the others and within the file.
    pub(super) fn add(&mut self, extent: Extent) -> io::Result<()> {
        let last_end = self.extents.back().map_or(0, |last| last.offset + last.bytes);
        let end = extent.offset.checked_add(extent.bytes).ok_or_else(invalid_map)?;
        if extent.offset < last_end || end > self.file_bytes || self.extents.len() >= EXTENTS_MAX {
            return Err(invalid_map());
        }
        self.extents.push_back(extent);
        Ok(())
    }
}

/// Returns `None` unless the entry is sparse. The versions 0.0 and 0.1 of the format have the map
/// in the extensions, and 1.0 has it at the start of the data.
pub(super) fn map_of_pax(
    extensions: &TarExtensions,
    data: &mut dyn Read,
) -> io::Result<Option<SparseMap>> {
    let size = extensions.number("GNU.sparse.realsize")?.or(extensions.number("GNU.sparse.size")?);
    let numbers = match (extensions.number("GNU.sparse.major")?, size) {
        (None, None) => return Ok(None),
        (None | Some(0), _) => numbers_in_extensions(extensions)?,
        (Some(1), _) => numbers_in_data(data)?,
        _ => return Err(io::Error::other("a sparse file has an unknown format")),
    };

    let mut map = SparseMap::new(size.ok_or_else(invalid_map)?);
    for pair in numbers.chunks(2) {
        let &[offset, bytes] = pair else { return Err(invalid_map()) };
        map.add(Extent { offset, bytes })?;
    }
    Ok(Some(map))
}

fn numbers_in_extensions(extensions: &TarExtensions) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for (key, value) in &extensions.records {
        if let b"GNU.sparse.map" | b"GNU.sparse.offset" | b"GNU.sparse.numbytes" = &key[..] {
            for digits in value.split(|byte| *byte == b',') {
                numbers.push(decimal(digits)?);
            }
        }
    }
    Ok(numbers)
}

/// Each number has a line, and the first one counts the extents. The map fills whole blocks.
fn numbers_in_data(data: &mut dyn Read) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    let mut digits = Vec::new();
    loop {
        let mut block = [0; BLOCK_BYTES];
        data.read_exact(&mut block)?;
        for byte in block {
            if digits.len() > DIGITS_MAX || numbers.len() > 2 * EXTENTS_MAX {
                return Err(invalid_map());
            }
            if byte != b'\n' {
                digits.push(byte);
                continue;
            }

            numbers.push(decimal(&std::mem::take(&mut digits))?);
            if numbers.len() as u64 > numbers[0].saturating_mul(2) {
                return Ok(numbers.split_off(1));
            }
        }
    }
}

/// The content of a file, with zeros for its holes. One read never has both data and a hole.
pub(super) struct FileContent<R> {
    data: R,
    map: SparseMap,
    position: u64,
}

impl<'a, R: Read> FileContent<&'a mut io::Take<R>> {
    /// Fails unless the entry has as much data as its map says.
    pub(super) fn new(data: &'a mut io::Take<R>, map: SparseMap) -> io::Result<Self> {
        if map.extents.iter().map(|extent| extent.bytes).sum::<u64>() != data.limit() {
            return Err(invalid_map());
        }
        Ok(FileContent { data, map, position: 0 })
    }
}

impl<R: Read> Read for FileContent<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let extents = &mut self.map.extents;
        while extents.front().is_some_and(|first| first.offset + first.bytes <= self.position) {
            extents.pop_front();
        }
        let next = extents.front().copied();
        let next = next.unwrap_or(Extent { offset: self.map.file_bytes, bytes: 0 });

        let is_hole = self.position < next.offset;
        let end = if is_hole { next.offset } else { next.offset + next.bytes };
        let mut count = (end - self.position).min(buffer.len() as u64) as usize;
        if is_hole {
            buffer[..count].fill(0);
        } else if count > 0 {
            count = self.data.read(&mut buffer[..count])?;
            if count == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }

        self.position += count as u64;
        Ok(count)
    }
}

pub(super) fn is_zeros(bytes: &[u8]) -> bool {
    bytes.chunks(HOLE_BYTES).all(|part| *part == [0; HOLE_BYTES][..part.len()])
}

/// Appends to a new file. With `makes_holes`, it leaves out the blocks of zeros.
pub(super) fn append(mut file: &File, bytes: &[u8], makes_holes: bool) -> io::Result<()> {
    if !makes_holes {
        return file.write_all(bytes);
    }

    for block in bytes.chunks(HOLE_BYTES) {
        if is_zeros(block) {
            file.seek_relative(block.len() as i64)?;
        } else {
            file.write_all(block)?;
        }
    }
    let length = file.stream_position()?;
    file.set_len(length)
}
