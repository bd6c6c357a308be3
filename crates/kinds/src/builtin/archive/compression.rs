//! Recognises the compression of an archive by its first bytes, and undoes it.

use std::io::{self, BufRead, Read};

use bzip2::bufread::BzDecoder;
use flate2::bufread::GzDecoder;
use lzma_rust2::XzReader;

use super::error::ArchiveError;
use super::padding::skip_padding;
use super::tar_entries::starts_with_header;
use super::zstd::ZstdReader;

/// `xz -9` needs 65 MiB.
const XZ_MEMORY_KIB_MAX: u32 = 256 << 10;

/// The other compressions that tar offers, by their first bytes.
const UNSUPPORTED: [(&[u8], &str); 8] = [
    (b"\x1f\x9d", "compress"),
    (b"\x5d\0\0", "lzma"),
    (b"LZIP", "lzip"),
    (b"\x04\x22\x4d\x18", "lz4"),
    (b"\x02\x21\x4c\x18", "lz4"),
    (b"\x89LZO", "lzop"),
    (b"LRZI", "lrzip"),
    (b"GRZipII", "grzip"),
];

pub(super) fn decompressed<'a>(
    mut from: impl BufRead + 'a,
) -> Result<Box<dyn Read + 'a>, ArchiveError> {
    Ok(match from.fill_buf()? {
        // The name of the first file could look like any of the others.
        start if starts_with_header(start) => Box::new(from),
        [0x1f, 0x8b, ..] => Box::new(Members::new(from, GzDecoder::new, GzDecoder::into_inner)),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => {
            Box::new(XzReader::new_mem_limit(from, true, XZ_MEMORY_KIB_MAX))
        }
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', ..] => {
            Box::new(Members::new(from, BzDecoder::new, BzDecoder::into_inner))
        }
        // The output of pzstd starts with a frame that readers skip.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            Box::new(ZstdReader::new(from))
        }
        start => match UNSUPPORTED.iter().find(|(magic, _)| start.starts_with(magic)) {
            Some((_, name)) => return Err(ArchiveError::Compression((*name).to_owned())),
            None => Box::new(from),
        },
    })
}

/// Reads compressed streams that follow each other. The libraries would take padding for damage.
struct Members<R, D> {
    decoder: Option<D>,
    begin: fn(R) -> D,
    end: fn(D) -> R,
}

impl<R, D> Members<R, D> {
    fn new(from: R, begin: fn(R) -> D, end: fn(D) -> R) -> Self {
        Members { decoder: Some(begin(from)), begin, end }
    }
}

impl<R: BufRead, D: Read> Read for Members<R, D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder {
            let count = decoder.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            if let Some(mut rest) = self.decoder.take().map(self.end)
                && skip_padding(&mut rest)?
            {
                self.decoder = Some((self.begin)(rest));
            }
        }
        Ok(0)
    }
}
