//! The kind `setting`: manages one value in an INI, JSON or TOML file, and changes no other byte.
//!
//! Each format has a module with a pure function that plans the edit. Messages never quote the
//! value or the file, because both may hold secrets.

mod disk;
pub(super) mod ini;
mod json;
mod toml;
mod undo;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;

use self::ini::{DIALECTS, Dialect, ParseCache, Surroundings, Symptoms};

use crate::kind::fields::{Reader, text};
use crate::kind::file_edit::{Edit, EditPlan};
use crate::kind::{
    Aspect, Conduct, Context, Damage, FieldDef, FieldError, Hints, Kind, KindPaths, Outcome, Pace,
    Power, Resource, Watch, str_field,
};
use crate::shared::edit;
use crate::shared::lines::split_mark;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::line_end;
use quorate_machine::obstacle::OTHER_WRITER;
use quorate_machine::path::clean;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("file", "absolute path of the file").also_called("dest path target filename"),
    FieldDef::text(
        "key",
        "the name of the setting; a new key goes below its commented-out line, or else at the end \
         of its section; default: the resource's name",
    )
    .also_called("option setting"),
    FieldDef::text(
        "value",
        "the value, without a final line break; in JSON and TOML, `8080`, `true` and \
         `\"[1, 2]\"` become a number, a boolean and a list, but a number or boolean that replaces \
         a string stays a string",
    )
    .also_called("content val"),
    FieldDef::text(
        "section",
        "the section of an INI file, or the path to a JSON object or TOML table, such as `a.b`",
    ),
    FieldDef::choice(
        "format",
        &[
            "ini",
            "json",
            "toml",
            "sshd",
            "shell",
            "systemd",
            "postgresql",
            "mysql",
            "redis",
            "php",
            "postfix",
            "dnsmasq",
            "general",
        ],
        "the syntax of the file; default: `json` or `toml` for files with that suffix, and \
         otherwise `ini`, which detects the dialect",
    ),
    FieldDef::state("`exists` (the default) or `absent`, which removes the setting")
        .in_ansible(&[("present", "exists")]),
    crate::shared::validate::FIELD,
];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `setting`.
pub(crate) static KIND: Kind = Kind {
    places: &["file"],
    paths: Some(KindPaths::FILE),
    sealable: &["value"],
    inverse: crate::kind::fields::with_state_absent,
    subject: |id, fields| Some(subject(id, fields)),
    managed_object: |_, fields| text(fields, "file").map(clean),
    aspects,
    flapping_cause: |_| Some(OTHER_WRITER),
    undo: Some(&undo::Settings),
    other_names: "ini_file ini_setting ini",
    ..Kind::new("setting", CONDUCT, FIELDS, build)
};

const ADDED: &str = "setting added";
const CHANGED: &str = "value changed";
const REMOVED: &str = "setting removed";

fn subject(id: &ResourceId, fields: &Fields) -> String {
    let section = text(fields, "section").map_or("", without_brackets);
    format!("[{section}] {}", text(fields, "key").unwrap_or(id.name()).trim())
}

fn aspects(id: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    let value = str_field(fields, "value").filter(|_| text(fields, "state") != Some("absent"));
    vec![Aspect::Entry(subject(id, fields), value.map(|value| chomp(value).to_owned()))]
}

/// Users may write a section as it appears in the file.
fn without_brackets(section: &str) -> &str {
    let section = section.trim();
    section.strip_circumfix('[', ']').unwrap_or(section).trim()
}

/// Removes the line break that ends the output of a command.
fn chomp(value: &str) -> &str {
    &value[..line_end::without(value.as_bytes()).len()]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Ini,
    Json,
    Toml,
}

/// The place of a setting in its file.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum Address {
    Ini { section: Option<String>, key: String },
    Json { objects: Vec<String>, key: String },
    Toml { tables: Vec<String>, key: String },
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let setting = read(&mut reader, id);
    reader.validate();
    let is_private = setting.value.is_some() && crate::kind::private::is_marked(fields);
    reader.done(Arc::new(Setting { is_private, ..setting }) as Arc<dyn Resource>)
}

fn read(reader: &mut Reader<'_>, id: &ResourceId) -> Setting {
    let path = reader.absolute("file").unwrap_or_else(|| {
        let message = "a `setting` resource needs `file`".to_owned();
        reader.refuse("file", message, "add the absolute path of the file");
        PathBuf::new()
    });
    let format = read_format(reader, &path);
    let address = read_address(reader, id, format);
    let present = reader.present();
    let value = reader.raw("value");
    let value = value.as_deref().map(chomp).filter(|_| present);
    if present && value.is_none() {
        let message = "a `setting` resource needs `value`".to_owned();
        reader.refuse("value", message, "add the value, or write `state: absent`");
    }
    if format == Format::Ini && value.is_some_and(|value| value.contains(['\n', '\r', '\0'])) {
        let message = "`value` contains a line break or a NUL byte".to_owned();
        reader.refuse("value", message, "write only one line of text");
    }
    let dialect = DIALECTS.iter().find(|dialect| reader.text("format") == Some(dialect.name));
    Setting { value: value.map(str::to_owned), ..Setting::at(&path, address, dialect) }
}

fn read_format(reader: &mut Reader<'_>, path: &Path) -> Format {
    let suffix = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    let by_suffix = match suffix.as_str() {
        "json" => Format::Json,
        "toml" => Format::Toml,
        "yaml" | "yml" | "xml" if reader.text("format").is_none() => {
            let message = format!("a `setting` resource cannot edit a .{suffix} file");
            reader.refuse("file", message, "manage the whole file with a `file` resource");
            Format::Ini
        }
        _ => Format::Ini,
    };
    let mut formats = vec![("ini", Format::Ini), ("json", Format::Json), ("toml", Format::Toml)];
    formats.extend(DIALECTS.iter().map(|dialect| (dialect.name, Format::Ini)));
    reader.choice("format", &formats, by_suffix)
}

fn read_address(reader: &mut Reader<'_>, id: &ResourceId, format: Format) -> Address {
    let key = reader.text("key").unwrap_or(id.name()).trim();
    let section = reader.text("section").map(without_brackets).filter(|name| !name.is_empty());
    let mut parts = |field, path: &str| {
        toml::parts(path).unwrap_or_else(|| {
            let message = format!("`{field}` is not a list of names with dots between them");
            reader.refuse(field, message, "put unusual names in double quotes, as in `a.\"b c\"`");
            Vec::new()
        })
    };
    match format {
        Format::Json => {
            let objects = section.map(|path| parts("section", path)).unwrap_or_default();
            Address::Json { objects, key: key.to_owned() }
        }
        Format::Toml => {
            let mut tables = section.map(|path| parts("section", path)).unwrap_or_default();
            tables.extend(parts("key", key));
            let key = tables.pop().unwrap_or_default();
            Address::Toml { tables, key }
        }
        Format::Ini => {
            if !ini::is_key(key) {
                let message = format!("{key:?} cannot be a key in an INI file");
                reader.refuse("key", message, "set `key` to the name before the `=`");
            }
            if section.is_some_and(|name| name.contains(|c: char| c == ']' || c.is_control())) {
                let message = "`section` contains `]` or a control character".to_owned();
                reader.refuse("section", message, "write the name between the brackets");
            }
            Address::Ini { section: section.map(str::to_owned), key: key.to_owned() }
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Setting {
    path: PathBuf,
    address: Address,
    /// `None` if the setting must be absent.
    value: Option<String>,
    /// The dialect that `format` names.
    dialect: Option<&'static Dialect>,
    /// Whether the value is private.
    is_private: bool,
    /// A run takes this from its context.
    parses: Arc<ParseCache>,
}

impl Setting {
    /// A setting that must be absent.
    fn at(path: &Path, address: Address, dialect: Option<&'static Dialect>) -> Setting {
        let (path, parses) = (path.to_owned(), Arc::default());
        Setting { path, address, dialect, value: None, is_private: false, parses }
    }

    /// The setting that [`ini::plan_plain`] edits.
    pub(super) fn plain(path: &Path, key: &str, value: Option<&str>) -> Setting {
        let address = Address::Ini { section: None, key: key.to_owned() };
        Setting {
            value: value.map(str::to_owned),
            ..Setting::at(path, address, Some(&ini::GENERAL))
        }
    }

    /// The setting in an INI file with this content. `None` for other formats.
    fn ini(&self, body: &[u8]) -> Option<ini::Wanted<'_>> {
        let Address::Ini { section, key } = &self.address else { return None };
        let path = &self.path;
        let section = section.as_deref();
        let parses = &*self.parses;
        let guess = || Dialect::of(path, parses.symptoms(body), (section, key));
        let dialect = self.dialect.unwrap_or_else(guess);
        Some(ini::Wanted { path, dialect, section, key, value: self.value.as_deref(), parses })
    }

    /// The patterns of the files that can overrule the setting. This runs on the agent's loop, so
    /// it reads only the files whose path or `format` names a dialect with includes.
    fn neighbours(&self) -> Vec<PathBuf> {
        let by_path = || Dialect::of(&self.path, Symptoms::default(), (None, ""));
        let dialect = self.dialect.unwrap_or_else(by_path);
        ini::neighbours(&self.path, quorate_machine::small_file::read, dialect)
    }

    fn plan(&self, old: &[u8], around: &dyn Surroundings) -> EditPlan {
        if old.contains(&0) {
            return Err("it is binary or UTF-16; convert it to UTF-8".to_owned());
        }
        let (mark, body) = split_mark(old);
        let text = || str::from_utf8(body).map_err(|_| "it is not UTF-8; convert it".to_owned());
        let value = self.value.as_deref();
        let planned = match &self.address {
            Address::Ini { .. } => {
                self.ini(body).map_or(Ok(None), |it| ini::plan(body, it, around))
            }
            Address::Json { objects, key } => json::plan(text()?, objects, key, value),
            Address::Toml { tables, key } => toml::plan(text()?, tables, key, value),
        };
        Ok(planned?.map(|edit| Edit { content: [mark, &edit.content].concat(), ..edit }))
    }
}

/// The edit that replaces a range of `old` with `new`.
fn splice(old: &[u8], range: Range<usize>, new: &[u8], step: &'static str) -> Edit {
    Edit { content: [&old[..range.start], new, &old[range.end..]].concat(), step }
}

/// The edit that inserts `lines` at `offset`, which is the start of a line or the end of the file.
fn insert_lines(old: &[u8], offset: usize, lines: &[&[u8]]) -> Edit {
    let mut new = line_end::missing(&old[..offset]).to_vec();
    for line in lines {
        new.extend([line, line_end::of(old)].concat());
    }
    splice(old, offset..offset, &new, ADDED)
}

/// The edit that appends a section with one line. An empty line separates it from earlier text.
fn append_section(old: &[u8], header: &[u8], line: &[u8]) -> Edit {
    let last = old.split_inclusive(|byte| *byte == b'\n').next_back().unwrap_or_default();
    let lines = [b"", header, line];
    insert_lines(old, old.len(), &lines[usize::from(last.trim_ascii().is_empty())..])
}

/// The start of the line that contains `offset`.
fn line_start(text: &str, offset: usize) -> usize {
    text[..offset].rfind('\n').map_or(0, |end| end + 1)
}

/// The white space at the start of the line that contains `offset`.
fn indentation(text: &str, offset: usize) -> &str {
    let line = &text[line_start(text, offset)..];
    &line[..line.len() - line.trim_start_matches([' ', '\t']).len()]
}

#[async_trait]
impl Resource for Setting {
    fn watches(&self) -> Vec<Watch> {
        let neighbours = self.neighbours();
        let others = neighbours.iter().map(|pattern| {
            let directory = disk::split_pattern(pattern).map(|(directory, _)| directory);
            let path = PathBuf::from(clean(&directory.unwrap_or(pattern).to_string_lossy()));
            Watch::Path { path: path.into(), children: directory.is_some() }
        });
        edit::watches(&self.path).into_iter().chain(others).collect()
    }

    fn watches_vary(&self) -> bool {
        true
    }

    fn relations(&self) -> Option<crate::kind::Relations> {
        let Address::Ini { key, .. } = &self.address else { return None };
        let value = self.value.as_ref()?;
        super::pkg::keys::relations_of_edit(&self.path, || format!("{key}={value}"))
    }

    fn edit_group(&self) -> Option<String> {
        Some(self.path.to_string_lossy().into_owned())
    }

    fn partly_managed_file(&self) -> Option<&Path> {
        self.value.as_ref().map(|_| &*self.path)
    }

    fn hints(&self) -> Hints {
        Hints { path: Some(self.path.clone()), directory: false }
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let setting = Setting { parses: cx.cache.get(), ..self.clone() };
        edit::run(cx, move |cx| {
            let around = disk::Disk { cx, own: &setting.path };
            let plan = |old: &[u8]| setting.plan(old, &around);
            edit::content_part(&setting.path, setting.is_private, cx, plan, |notes, old, new| {
                setting.note(notes, old, new)
            })
        })
        .await
    }
}

/// Whether the resource is a setting in a format that tells numbers from texts.
pub fn is_typed_setting(kind: &Kind, fields: &Fields) -> bool {
    if kind.name != KIND.name {
        return false;
    }
    let path = Path::new(text(fields, "file").unwrap_or_default());
    read_format(&mut Reader::new(fields), path) != Format::Ini
}

#[cfg(test)]
mod tests;
