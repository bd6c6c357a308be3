//! The kind `mount`: mounts a file system, now and at each boot.
//!
//! The mount comes first. So an entry that does not work never reaches `/etc/fstab`, where it would
//! stop the next boot. The resource never unmounts a file system to make room for another one.

pub mod awaited;
mod compare;
mod effects;
mod fstab;
pub mod table;
mod undo;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use fstab::Entry;

use crate::kind::fields::{Reader, with_state_absent};
use crate::kind::{
    Aspect, Conduct, Context, Damage, FieldDef, FieldError, Hints, Kind, KindPaths, Notation,
    Outcome, Pace, Power, Relations, Resource, Stake, Watch, file_edit,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::kernel_file::Changes;
use quorate_machine::path::clean;
use quorate_machine::source::Source;

const FSTAB: &str = "/etc/fstab";

const FIELDS: &[FieldDef] = &[
    FieldDef::text(
        "device",
        "the device to mount, such as `/dev/sdb1`, `UUID=…` or `server:/export`",
    )
    .also_called("src source"),
    FieldDef::text("type", "the type of the file system; default: `auto`, or `none` with `bind`")
        .also_called("fstype"),
    FieldDef::map("options", "the mount options; write a flag as `nodev: true`")
        .written_as(Notation::Options)
        .also_called("opts"),
    FieldDef::state(
        "`exists` (the default) or `absent`, which unmounts and removes the entry from \
         `/etc/fstab`",
    ),
    FieldDef::int("passno", "the `fsck` order at boot; default: 0, for no check"),
    FieldDef::int("freq", "the fifth field in `/etc/fstab`, for `dump`; default: 0"),
];

const FOREIGN_FIELDS: &[(&str, &str)] = &[("path", "put the mount point in `name`")];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage {
        stake: Some(Stake::Service),
        removal: Some("unmounts {name}"),
        undo: Some("unmounts {name}, unless it was there before"),
        ..Damage::NONE
    },
    runs_in_container: false,
};

/// The kind `mount`.
pub(super) static KIND: Kind = Kind {
    places: &["device", "state"],
    paths: Some(KindPaths { field: None, rivals: &[], of: paths, usual_directory: "/mnt/" }),
    inverse: with_state_absent,
    subject: |id, _| Some(clean(id.name())),
    managed_object: |id, _| Some(format!("the mount at {}", clean(id.name()))),
    aspects,
    flapping_cause: |_| Some("another program unmounts this file system or writes to /etc/fstab"),
    undo: Some(&undo::Mounts),
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new("mount", CONDUCT, FIELDS, build)
};

/// The mount point, and the source of a bind mount, which the mount point makes writable.
fn paths(id: &ResourceId, fields: &Fields) -> Vec<String> {
    let entry = read_entry(&mut Reader::new(fields), clean(id.name()));
    let source = entry.filter(|entry| is_bind(&entry.options)).map(|entry| entry.device);
    let as_directory = |path: &str| format!("{}/", path.trim_end_matches('/'));
    [id.name()].into_iter().chain(source.as_deref()).map(as_directory).collect()
}

fn aspects(id: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    let entry = read_entry(&mut Reader::new(fields), clean(id.name()));
    vec![Aspect::Entry(String::new(), entry.as_ref().map(Entry::text))]
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let name = id.name();
    if !name.starts_with('/') || name.contains(char::is_control) {
        let message = format!("the mount point {name:?} is not an absolute path");
        let help = Some("name the resource like its mount point, such as `/srv/data`".to_owned());
        return Err(vec![FieldError { field: None, message, help }]);
    }
    let mut reader = Reader::new(fields);
    let point = clean(name);
    let entry = read_entry(&mut reader, point.clone());
    if entry.is_none() && point == "/" {
        let message = "the root file system cannot be absent".to_owned();
        reader.refuse("state", message, "name another mount point");
    }
    reader.done(Arc::new(Mount { point: point.into(), entry }) as Arc<dyn Resource>)
}

/// Returns `None` for `state: absent`.
fn read_entry(reader: &mut Reader<'_>, point: String) -> Option<Entry> {
    if !reader.present() {
        return None;
    }
    let device = reader.text("device").unwrap_or_default().trim().to_owned();
    if device.is_empty() || device.starts_with(['-', '#']) || device.contains(char::is_control) {
        let message = "`device` is missing or is not the name of a device".to_owned();
        reader.refuse("device", message, "name what to mount, such as `/dev/sdb1` or `tmpfs`");
    }
    let options = read_options(reader);
    let usual = if is_bind(&options) { "none" } else { "auto" };
    let fs_type = reader.text("type").unwrap_or(usual).to_owned();
    let is_name = fs_type.starts_with(|c: char| c.is_ascii_alphanumeric())
        && fs_type.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if !is_name || fs_type == "swap" {
        let message = format!("{fs_type:?} is not a type of file system that can be mounted");
        reader.refuse("type", message, "write a type such as `ext4`");
    }
    let mut number = |name| reader.number(name, 0..=99, "").unwrap_or(0);
    Some(Entry { device, point, fs_type, options, freq: number("freq"), passno: number("passno") })
}

fn read_options(reader: &mut Reader<'_>) -> Vec<String> {
    let mut options = Vec::new();
    for (name, value) in reader.map("options") {
        let is_quoted = value.len() > 1 && value.starts_with('"') && value.ends_with('"');
        let is_clean = !name.is_empty()
            && !name.contains([',', '=', ' '])
            && (is_quoted || !value.contains(','))
            && !name.chars().chain(value.chars()).any(char::is_control);
        let (problem, help) = match name.as_str() {
            _ if !is_clean => ("is not one option", "write a map such as `{ro: true, size: 1G}`"),
            "password" | "pass" | "secret" => {
                ("would be visible to all users", "use a file, as with the option `credentials`")
            }
            "remount" | "move" => ("is an action", "remove it"),
            "defaults" => continue,
            _ => {
                match value.as_str() {
                    "false" => {}
                    "" | "true" => options.push(name),
                    _ => options.push(format!("{name}={value}")),
                }
                continue;
            }
        };
        reader.refuse("options", format!("the option {name:?} {problem}"), help);
    }
    // These imply options such as `noexec`, which only a later option can override.
    options.sort_by_key(|option| !["user", "users", "owner", "group"].contains(&option.as_str()));
    options
}

fn is_bind(options: &[String]) -> bool {
    options.iter().any(|option| option == "bind" || option == "rbind")
}

#[derive(Clone, Debug)]
struct Mount {
    point: PathBuf,
    /// `None` if nothing must be mounted.
    entry: Option<Entry>,
}

impl Mount {
    /// The device, if it is a path.
    fn device_path(&self) -> Option<PathBuf> {
        let device = &self.entry.as_ref()?.device;
        (device.starts_with('/') && !device.starts_with("//")).then(|| clean(device).into())
    }
}

#[async_trait]
impl Resource for Mount {
    fn watches(&self) -> Vec<Watch> {
        static MOUNTS: LazyLock<Arc<dyn Source>> =
            LazyLock::new(|| Arc::new(Changes(table::MOUNTINFO)));
        let fstab = Watch::Path { path: Path::new(FSTAB).into(), children: false };
        vec![Watch::Source(MOUNTS.clone()), fstab]
    }

    /// The path orders a mount after the mounts above it. An unmount has none, because the outer
    /// one of two unmounts fails until the inner one is done.
    fn hints(&self) -> Hints {
        Hints { path: self.entry.as_ref().map(|_| self.point.clone()), directory: false }
    }

    fn relations(&self) -> Option<Relations> {
        let after = self.device_path().filter(|device| !self.point.starts_with(device));
        let before = vec![self.point.clone()];
        Some(Relations { before, after: Vec::from_iter(after), ..Relations::default() })
    }

    /// A failed mount can change the list of mounts for a moment. Mounts below the mount point
    /// count, because they prevent an unmount.
    fn observe(&self) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        let list = std::fs::read(table::MOUNTINFO).ok()?;
        for line in list.split(|byte| *byte == b'\n') {
            let point = line.split(|byte| *byte == b' ').nth(4).map(table::unescape);
            if point.is_some_and(|point| Path::new(&point).starts_with(&self.point)) {
                line.hash(&mut hasher);
            }
        }
        Path::new(FSTAB).symlink_metadata().ok().as_ref().map(file_edit::stamp).hash(&mut hasher);
        Some(hasher.finish())
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        undo::record(self, cx).await?;
        effects::converge(self, cx).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::mistakes;
    use quorate_base::spec::Value;

    fn text(text: &str) -> Value {
        Value::Str(text.to_owned())
    }

    fn options(given: &[(&str, &str)]) -> (&'static str, Value) {
        let given = given.iter().map(|(name, value)| ((*name).to_owned(), text(value)));
        ("options", Value::Map(given.collect()))
    }

    #[test]
    fn options_are_written_in_a_working_order() {
        let given = [("exec", "true"), ("user", ""), ("ro", "false"), ("size", "1G")];
        let fields = [("device", text("a b")), options(&given)];
        let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let entry = read_entry(&mut Reader::new(&fields), "/m".to_owned()).unwrap();
        assert_eq!(entry.text(), "a\\040b /m auto user,exec,size=1G 0 0");
    }

    #[test]
    fn every_mistake_is_reported() {
        let device = || ("device", text("tmpfs"));
        for (name, fields, wrong) in [
            ("data", vec![device()], "-"),
            ("/a\nb", vec![device()], "-"),
            ("/m", vec![], "device"),
            ("/m", vec![("device", text("--all"))], "device"),
            ("/m", vec![device(), ("type", text("swap"))], "type"),
            ("/m", vec![device(), options(&[("ro,nodev", "")])], "options"),
            ("/m", vec![device(), options(&[("password", "x")])], "options"),
            ("/", vec![("state", text("absent"))], "state"),
        ] {
            assert_eq!(mistakes("mount", name, &fields), [wrong], "{fields:?}");
        }
    }
}
