//! The extensions of GNU tar and of pax, which describe the next file of an archive.

use std::io;

pub(super) const BLOCK_BYTES: usize = 512;

/// What the entries before a file say about it.
#[derive(Default)]
pub(super) struct TarExtensions {
    /// Keys and values, in the order of the archive.
    pub(super) records: Vec<(Vec<u8>, Vec<u8>)>,
    pub(super) bytes: u64,
}

impl TarExtensions {
    pub(super) fn value(&self, key: &str) -> Option<&[u8]> {
        let (_, value) = self.records.iter().rfind(|(found, _)| found == key.as_bytes())?;
        (!value.is_empty()).then_some(value)
    }

    pub(super) fn number(&self, key: &str) -> io::Result<Option<u64>> {
        self.value(key).map(decimal).transpose()
    }

    pub(super) fn add_name(&mut self, key: &str, data: &[u8]) {
        let name = data.split(|byte| *byte == 0).next().unwrap_or_default();
        self.records.push((key.into(), name.into()));
    }

    /// Each record is `LENGTH KEY=VALUE` and a line break. Only the length tells where it ends.
    pub(super) fn add_pax(&mut self, mut data: &[u8]) -> Option<()> {
        while data.first().is_some_and(|byte| *byte != 0) {
            let space = memchr::memchr(b' ', data)?;
            let length = decimal(&data[..space]).ok()?;
            let (record, rest) = data.split_at_checked(length.try_into().ok()?)?;
            let pair = record.get(space + 1..)?.strip_suffix(b"\n")?;
            let equals = memchr::memchr(b'=', pair)?;
            self.records.push((pair[..equals].into(), pair[equals + 1..].into()));
            data = rest;
        }
        Some(())
    }
}

pub(super) fn decimal(digits: &[u8]) -> io::Result<u64> {
    let number = str::from_utf8(digits).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| io::Error::other("an extension has an invalid number"))
}
