//! Reads and edits the lines of `/etc/fstab`, as fstab(5) describes them.

use std::path::{Path, PathBuf};

use super::table::unescape;
use crate::kind::file_edit::Edit;
use quorate_machine::line_end;

/// One line of the file, without its escapes.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Entry {
    pub(super) device: String,
    pub(super) point: String,
    pub(super) fs_type: String,
    /// The options without `defaults`.
    pub(super) options: Vec<String>,
    pub(super) freq: i64,
    pub(super) passno: i64,
}

impl Entry {
    fn parse(line: &[u8]) -> Option<Self> {
        let fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
        let mut fields = fields.map(|field| unescape(field).to_string_lossy().into_owned());
        let device = fields.next().filter(|_| !line.trim_ascii_start().starts_with(b"#"))?;
        let point = fields.next()?;
        let fs_type = fields.next().unwrap_or_default();
        let options = fields.next().unwrap_or_default();
        let options = options.split(',').filter(|option| !matches!(*option, "" | "defaults"));
        let options = options.map(str::to_owned).collect();
        let mut number = || fields.next().and_then(|text| text.parse().ok()).unwrap_or(0);
        Some(Entry { device, point, fs_type, options, freq: number(), passno: number() })
    }

    pub(super) fn text(&self) -> String {
        let options = if self.options.is_empty() { "defaults" } else { &self.options.join(",") };
        let escape = |field: &str| field.replace('\\', "\\134").replace(' ', "\\040");
        let fields = [&self.device, &self.point, &self.fs_type, options].map(escape);
        format!("{} {} {}", fields.join(" "), self.freq, self.passno)
    }

    /// Whether both have the same options, in any order.
    pub(super) fn has_options(&self, other: &[String]) -> bool {
        let sorted = |options: &[String]| {
            let mut options: Vec<_> = options.join(",").split(',').map(str::to_owned).collect();
            options.sort();
            options
        };
        sorted(&self.options) == sorted(other)
    }

    pub(super) fn means(&self, other: &Entry) -> bool {
        self.device.replace('"', "") == other.device.replace('"', "")
            && (&self.fs_type, self.freq, self.passno) == (&other.fs_type, other.freq, other.passno)
            && self.has_options(&other.options)
    }
}

fn lines(text: &[u8]) -> impl Iterator<Item = (&[u8], Option<Entry>)> {
    text.split_inclusive(|byte| *byte == b'\n').map(|line| (line, Entry::parse(line)))
}

/// The first entry for a mount point.
pub(super) fn find(text: &[u8], point: &Path) -> Option<Entry> {
    lines(text).filter_map(|(_, entry)| entry).find(|entry| Path::new(&entry.point) == point)
}

/// The mount points that a boot fills, without `/`.
pub(super) fn boot_points(text: &[u8]) -> Vec<PathBuf> {
    let entries = lines(text).filter_map(|(_, entry)| entry).filter(|entry| {
        !["swap", "ignore"].contains(&&*entry.fs_type) && !entry.options.contains(&"noauto".into())
    });
    let points = entries.map(|entry| PathBuf::from_iter(Path::new(&entry.point).components()));
    points.filter(|point| point.is_absolute() && point != "/").collect()
}

/// Plans a file in which `wanted` is the only entry for `point`. Without `wanted`, none stays. A
/// new entry goes before the entries below it, because `mount -a` follows the order of the file.
pub(super) fn plan(old: &[u8], point: &Path, wanted: Option<&Entry>) -> Option<Edit> {
    let exists = find(old, point).is_some();
    let line_of = |entry: &Entry| [entry.text().as_bytes(), line_end::of(old)].concat();
    let mut content = Vec::with_capacity(old.len());
    let mut missing = wanted;
    for (line, entry) in lines(old) {
        match entry {
            Some(entry) if Path::new(&entry.point) == point => match missing.take() {
                Some(wanted) if entry.means(wanted) => content.extend(line),
                Some(wanted) => content.extend(line_of(wanted)),
                None => {}
            },
            Some(entry) if !exists && Path::new(&entry.point).starts_with(point) => {
                content.extend(missing.take().map(line_of).unwrap_or_default());
                content.extend(line);
            }
            _ => content.extend(line),
        }
    }
    if let Some(wanted) = missing {
        content.extend([line_end::missing(old), &line_of(wanted)].concat());
    }
    let step = match wanted {
        Some(_) if exists => "fstab entry changed",
        Some(_) => "fstab entry added",
        None => "fstab entry removed",
    };
    (content != old).then_some(Edit { content, step })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn only_the_entry_of_the_mount_point_changes() {
        let line = "UUID=1 /a\\040b xfs nodev,ro 0 0\n";
        let entry = Entry::parse(line.as_bytes()).unwrap();
        for (old, present, new) in [
            ("", true, Some("@")),
            ("#x /a\\040b xfs\nx  /  xfs", true, Some("#x /a\\040b xfs\nx  /  xfs\n@")),
            ("UUID=\"1\"\t/a\\040b/  xfs defaults,ro,nodev\r\n", true, None),
            ("x /a\\040b xfs\n# c\ny /a\\040b xfs\n", true, Some("@# c\n")),
            ("x /a\\040b/c xfs\n", true, Some("@x /a\\040b/c xfs\n")),
            ("# c\n@x /a\\040b/c xfs\n", false, Some("# c\nx /a\\040b/c xfs\n")),
            ("x /a xfs\n", false, None),
        ] {
            let old = old.replace('@', line);
            let edit = plan(old.as_bytes(), Path::new("/a b"), present.then_some(&entry));
            let planned = edit.map(|edit| String::from_utf8(edit.content).unwrap());
            assert_eq!(planned, new.map(|new| new.replace('@', line)), "{old}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(22), ..Default::default() })]

        #[test]
        fn written_entry_is_read_back(
            old in "[a/# \\\\04\r\n]{0,20}",
            device in "a[a é\\\\04#]{0,6}",
            point in "/[a é\\\\04#]{1,6}",
        ) {
            let options = vec!["ro".to_owned()];
            let entry = Entry { device, point, fs_type: "xfs".into(), options, freq: 1, passno: 2 };
            let point = Path::new(&entry.point);
            let new = plan(old.as_bytes(), point, Some(&entry)).unwrap().content;
            prop_assert_eq!(find(&new, point), Some(entry.clone()));
            prop_assert_eq!(plan(&new, point, Some(&entry)), None);
        }
    }
}
