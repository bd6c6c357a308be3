//! The kind `sysctl`: sets a parameter of the kernel, now and for the next boot.
//!
//! The kernel comes first. So a value that it rejects never reaches the file.

mod boot;
mod undo;

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;

use quorate_machine::blocking::blocking;
use quorate_machine::os_error::reason;

use super::setting::{Setting, ini};
use crate::kind::fields::{Reader, text, with_state_absent};
use crate::kind::file_edit::Edit;
use crate::kind::{
    Aspect, Conduct, Context, Damage, FieldDef, FieldError, Hints, Kind, KindPaths, Outcome, Pace,
    Power, Resource, Watch, file_edit, needs_root, str_field,
};
use crate::shared::edit;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("value", "the value, written as `sysctl` prints it").also_called("content val"),
    FieldDef::flag("runtime", "sets the value in the running kernel; default: true"),
    FieldDef::flag("persist", "writes the value to a file for the next boot; default: true"),
    FieldDef::text("path", "the file that `persist` writes; default: `/etc/sysctl.d/99-NAME.conf`")
        .also_called("dest destination"),
    FieldDef::state(
        "`exists` (the default) or `absent`, which removes the value only from the file",
    ),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage::NONE,
    runs_in_container: false,
};

/// The kind `sysctl`.
pub(super) static KIND: Kind = Kind {
    places: &["path", "persist"],
    paths: Some(KindPaths { rivals: &["persist"], of: paths, ..KindPaths::PATH }),
    inverse: with_state_absent,
    subject: |id, _| Some(dotted(id.name())),
    managed_object: |id, _| Some(format!("the kernel parameter {}", dotted(id.name()))),
    aspects,
    flapping_cause: |_| Some("another program also sets this parameter or writes to its file"),
    undo: Some(&undo::Parameters),
    ..Kind::new("sysctl", CONDUCT, FIELDS, build)
};

fn paths(id: &ResourceId, fields: &Fields) -> Vec<String> {
    let file = read(id, fields).ok().and_then(|sysctl| sysctl.file);
    Vec::from_iter(file.map(|file| file.display().to_string()))
}

fn aspects(id: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    let value = str_field(fields, "value").filter(|_| text(fields, "state") != Some("absent"));
    vec![Aspect::Entry(dotted(id.name()), value.map(folded))]
}

/// Exchanges dots and slashes. This turns a name into its path below `/proc/sys`, and back.
fn swapped(name: &str) -> String {
    let swap = |character| match character {
        '.' => '/',
        '/' => '.',
        other => other,
    };
    name.chars().map(swap).collect()
}

/// The name with dots between its parts. As in sysctl.d(5), the first separator decides whether
/// dots or slashes separate the parts of `name`.
fn dotted(name: &str) -> String {
    let has_slashes = name.matches(['.', '/']).next() == Some("/");
    if has_slashes { swapped(name) } else { name.to_owned() }
}

/// The kernel prints tabs between numbers, and accepts any white space.
fn folded(value: &str) -> String {
    value.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    Ok(Arc::new(read(id, fields)?))
}

fn read(id: &ResourceId, fields: &Fields) -> Result<Sysctl, Vec<FieldError>> {
    let name = dotted(id.name());
    let relative = swapped(&name);
    let is_part = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "_-.@+".contains(c))
    };
    if !(relative.contains('/') && relative.split('/').all(is_part)) {
        let message = format!("{:?} is not the name of a kernel parameter", id.name());
        let help = Some("name the resource like the parameter, such as `vm.swappiness`".to_owned());
        return Err(vec![FieldError { field: None, message, help }]);
    }
    let mut reader = Reader::new(fields);
    let present = reader.present();
    let value = str_field(fields, "value").map(str::trim).filter(|_| present);
    if present && value.is_none_or(|value| value.contains(['\n', '\r', '\0'])) {
        let message = "a `sysctl` resource needs a `value` of one line".to_owned();
        reader.refuse("value", message, "add the value, for instance `value: 1`");
    }
    let runtime = reader.flag_or("runtime", true);
    let persist = reader.flag_or("persist", true);
    let path = reader.absolute("path");
    if !persist && (path.is_some() || !runtime) {
        let message = "`persist: false` contradicts `path` and `runtime: false`".to_owned();
        reader.refuse("persist", message, "remove one of these fields");
    }
    let usual = || format!("/etc/sysctl.d/99-{}.conf", name.replace('/', "_")).into();
    let sysctl = Sysctl {
        kernel: (runtime && present).then(|| Path::new("/proc/sys").join(relative)),
        file: persist.then(|| path.unwrap_or_else(usual)),
        value: value.map(str::to_owned),
        name,
    };
    reader.done(sysctl)
}

#[derive(Clone, Debug)]
struct Sysctl {
    name: String,
    /// `None` if the file must not set the parameter.
    value: Option<String>,
    /// The parameter's file in `/proc`, if the resource manages the running kernel.
    kernel: Option<PathBuf>,
    file: Option<PathBuf>,
}

impl Sysctl {
    fn converge(&self, cx: &Context) -> Result<Outcome, String> {
        let name = &self.name;
        // A file that cannot be edited must not leave the kernel changed.
        let planned = self.edit_file(cx, false)?;
        let mut steps = Vec::new();
        if let (Some(kernel), Some(value)) = (&self.kernel, &self.value) {
            let old = match fs::read_to_string(kernel) {
                Ok(old) => old,
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    let problem = format!(
                        "the kernel has no parameter {name}; check the name, or load its module"
                    );
                    return if cx.apply { Err(problem) } else { Ok(Outcome::NotYet(problem)) };
                }
                Err(error) => {
                    let reason = reason(&error);
                    return Err(format!("cannot read {name}: {reason}; try `sysctl {name}`"));
                }
            };
            if folded(&old) != folded(value) {
                if cx.apply {
                    needs_root("set kernel parameters")?;
                    cx.before_change()?;
                    self.set_kernel(kernel, value, &old)?;
                }
                steps.push("kernel value changed".to_owned());
            }
        }
        let needs_edit = cx.apply && planned != Outcome::Unchanged;
        steps.extend(if needs_edit { self.edit_file(cx, true)? } else { planned }.status_text());
        steps.extend(self.win_at_boot(cx)?);
        Ok(Outcome::of_steps(&steps, cx.apply))
    }

    /// The resource's file, if it is in a place for the boot.
    fn boot_file(&self) -> Option<&Path> {
        let places = boot::DIRECTORIES.into_iter().chain([boot::CLASSIC]);
        self.file.as_deref().filter(|file| places.clone().any(|place| file.starts_with(place)))
    }

    /// The file that also gets the value if another file would override it at boot.
    fn late_file(&self) -> PathBuf {
        Path::new(boot::LOCAL).join(format!("zz-quorate-{}.conf", self.name.replace('/', "_")))
    }

    /// Repeats the value in a file with a late name, for as long as the boot would otherwise end
    /// with another value. The files of others stay as they are.
    fn win_at_boot(&self, cx: &Context) -> Result<Option<String>, String> {
        let name = &self.name;
        let late = self.late_file();
        if self.file.is_none() || cx.within.as_ref().is_some_and(|within| !late.starts_with(within))
        {
            return Ok(None);
        }
        let own = self.boot_file().unwrap_or(&late);
        let wanted = self.boot_file().and(self.value.as_deref()).map(folded);
        let files = boot::files(own);
        let last = files.iter().rev().filter(|file| **file != late).find_map(|file| {
            let is_own =
                file == own || (file.is_symlink() && file.canonicalize().is_ok_and(|it| it == own));
            Some((file, if is_own { wanted.clone() } else { boot::value_in(file, name) }?))
        });
        let shown = late.display();
        if wanted.is_none() || wanted.as_ref() == last.as_ref().map(|(_, value)| value) {
            if !late.exists() {
                return Ok(None);
            }
            let removed = if cx.apply { fs::remove_file(&late) } else { Ok(()) };
            removed.map_err(|error| format!("cannot remove {shown}: {}", reason(&error)))?;
            return Ok(Some(format!("{shown} removed")));
        }
        if let Some((file, _)) = last.filter(|(file, _)| file.file_name() > late.file_name()) {
            return Err(format!("{} sets {name} last at boot; remove its line", file.display()));
        }
        let outcome =
            Sysctl { file: Some(late.clone()), ..self.clone() }.edit_file(cx, cx.apply)?;
        Ok((outcome != Outcome::Unchanged).then(|| format!("{shown} written")))
    }

    fn edit_file(&self, cx: &Context, apply: bool) -> Result<Outcome, String> {
        let Some(path) = &self.file else { return Ok(Outcome::Unchanged) };
        let step = if self.value.is_some() { "file written" } else { "line removed" };
        let plan = |old: &[u8]| {
            let planned = ini::plan_plain(old, &self.name, self.value.as_deref())?;
            Ok(planned.map(|planned| Edit { step, ..planned }))
        };
        let setting = Setting::plain(path, &self.name, self.value.as_deref());
        edit::part(path, &Context { apply, ..cx.clone() }, plan, |notes, old, new| {
            setting.note(notes, old, new)
        })
    }

    /// Writes the value, and restores `old` unless the kernel has taken exactly this value.
    fn set_kernel(&self, kernel: &Path, value: &str, old: &str) -> Result<(), String> {
        let name = &self.name;
        let open = || fs::File::options().write(true).truncate(true).open(kernel);
        let mut file = open().map_err(|error| {
            let reason = reason(&error);
            format!("cannot set {name}: {reason}; in a container, set it on the container's host")
        })?;
        let written = file.write_all(format!("{value}\n").as_bytes());
        let now = folded(&fs::read_to_string(kernel).unwrap_or_default());
        if written.is_ok() && now == folded(value) {
            return Ok(());
        }
        let restore = || -> io::Result<()> { open()?.write_all(old.as_bytes()) };
        if now != folded(old)
            && let Err(error) = restore()
        {
            tracing::warn!(parameter = name, %error, "cannot restore the old value");
        }
        Err(match written {
            Ok(()) => format!("the kernel stores the value of {name} as `{now}`; correct `value`"),
            Err(error) => {
                format!(
                    "the kernel rejects the value of {name}: {}; correct `value`",
                    reason(&error)
                )
            }
        })
    }
}

#[async_trait]
impl Resource for Sysctl {
    fn watches(&self) -> Vec<Watch> {
        let own = self.kernel.iter().map(PathBuf::as_path);
        let rivals = self.boot_file().map(|_| [boot::LOCAL, boot::CLASSIC].map(Path::new));
        let watch = |path: &Path| Watch::Path { path: path.into(), children: path == boot::LOCAL };
        let file = self.file.iter().flat_map(|file| edit::watches(file));
        own.map(watch).chain(file).chain(rivals.into_iter().flatten().map(watch)).collect()
    }

    fn second_path(&self) -> Option<PathBuf> {
        Some(self.late_file())
    }

    fn partly_managed_file(&self) -> Option<&Path> {
        self.file.as_deref().filter(|file| self.value.is_some() && *file == boot::CLASSIC)
    }

    fn hints(&self) -> Hints {
        Hints { path: self.file.clone(), directory: false }
    }

    /// A rejected write causes an event too.
    fn observe(&self) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        self.kernel.as_ref().map(|path| fs::read(path).ok()).hash(&mut hasher);
        if let Some(file) = &self.file {
            file.symlink_metadata().ok().as_ref().map(file_edit::stamp).hash(&mut hasher);
            file.parent().map(Path::exists).hash(&mut hasher);
        }
        Some(hasher.finish())
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        self.record(cx).await?;
        let sysctl = self.clone();
        let cx = cx.clone();
        blocking(move || sysctl.converge(&cx)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{build, build_values, changed, context, mistakes, would_change};
    use quorate_base::spec::Value;

    #[test]
    fn both_spellings_of_a_name_give_the_same_files() {
        for name in ["net.ipv4.conf.eth0/7.rp_filter", "net/ipv4/conf/eth0.7/rp_filter"] {
            let wanted = [
                "/proc/sys/net/ipv4/conf/eth0.7/rp_filter",
                "/etc/sysctl.d/99-net.ipv4.conf.eth0_7.rp_filter.conf",
            ];
            let wanted =
                wanted.map(|path| Watch::Path { path: Path::new(path).into(), children: false });
            assert_eq!(build("sysctl", name, &[("value", "1")]).unwrap().watches()[..2], wanted);
        }
    }

    #[test]
    fn bad_names_and_values_are_rejected() {
        for name in ["vm", "vm/../../etc", "vm.//.x", "/vm/x", "-vm.x", "vm.x=1", "vm.x\n", "net.*"]
        {
            assert_eq!(mistakes("sysctl", name, &[]), ["-"], "{name}");
        }
        assert_eq!(mistakes("sysctl", "vm.x", &[]), ["value"]);
        assert_eq!(mistakes("sysctl", "vm.x", &[("value", Value::Str("1\n2".into()))]), ["value"]);
    }

    #[tokio::test]
    async fn file_keeps_the_other_parameters() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sysctl.conf");
        fs::write(&path, "# ours\nvm.a = 1\nvm.b = 2\n").unwrap();
        let text = |text: &str| Value::Str(text.to_owned());
        let sysctl = |state| {
            let file = ("path", text(path.to_str().unwrap()));
            let only_file = ("runtime", Value::Bool(false));
            let fields = [file, only_file, ("value", text("3 4")), ("state", text(state))];
            build_values("sysctl", "vm.a", &fields).unwrap()
        };
        let dry = Context { apply: false, ..context() };
        assert_eq!(would_change(sysctl("exists").run(&dry).await), "file written");
        assert_eq!(changed(sysctl("exists").run(&context()).await), "file written");
        assert_eq!(fs::read_to_string(&path).unwrap(), "# ours\nvm.a = 3 4\nvm.b = 2\n");
        assert_eq!(changed(sysctl("absent").run(&context()).await), "line removed");
        assert_eq!(fs::read_to_string(&path).unwrap(), "# ours\nvm.b = 2\n");
    }
}
