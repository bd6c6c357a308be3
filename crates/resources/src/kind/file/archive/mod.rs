//! The kind `archive`: keeps the content of a tar or zip archive in a directory.
//!
//! `formats` reads an archive, and `contents` checks all of its entries before anything changes.
//! The `manifest` remembers them, so a run needs the archive only if it has to write a file. `plan`
//! compares them with the directory, and `unpack` makes the changes.

mod contents;
mod formats;
mod manifest;
mod plan;
mod survey;
#[cfg(test)]
mod tests;
mod undo;
mod unpack;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;

use self::contents::Selection;
use self::survey::Digests;
use super::download::{Download, parse_digest};
use super::fields::check_mode;
use super::mode::Mode;
use crate::kind::atomic_write::blocking;
use crate::kind::fields::{Reader, mistake};
use crate::kind::{
    Context, FieldDef, FieldError, Hints, Kind, Outcome, Power, Relations, Resource, Watch,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_template::matching::Globs;

/// The name of the kind.
pub(crate) const ARCHIVE: &str = "archive";

const DEFAULT_MAX_MB: i64 = 4096;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("path", "the directory; default: the resource's name"),
    FieldDef::text("source", "a local archive"),
    FieldDef::text("url", "an archive to download; needs `sha256`"),
    FieldDef::text("sha256", "the digest of the archive"),
    FieldDef::int("strip_components", "how many leading directories to drop"),
    FieldDef::list("include", "unpack only these stripped paths or patterns"),
    FieldDef::list("exclude", "stripped paths or patterns to leave out"),
    FieldDef::text("owner", "user name or numeric id"),
    FieldDef::text("group", "group name or numeric id"),
    FieldDef::text("mode", "the mode of the files; default: the archive's"),
    FieldDef::int("max_mb", "the limit for the unpacked size; default: 4096"),
];

/// The kind `archive`.
pub(in crate::kind) static KIND: Kind = Kind {
    places: &["path"],
    inputs: |_| &["source"],
    sealable: &["url"],
    flapping_cause: |_| Some("another program may be changing an unpacked file; `exclude` it"),
    undo: Some(&undo::Archives),
    ..Kind::new(ARCHIVE, Power::Powerful, FIELDS, build)
};

/// Where an archive comes from.
#[derive(Debug)]
enum Origin {
    File { path: PathBuf, sha256: Option<String> },
    Download(Download),
}

/// The declaration of an `archive` resource.
#[derive(Debug)]
struct Declaration {
    path: PathBuf,
    origin: Origin,
    selection: Selection,
    owner: Option<String>,
    group: Option<String>,
    mode: Option<Mode>,
    bytes_max: u64,
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    reader.no_nul(&["owner", "group"]);
    let path = reader.path_or_name("path", id.name());
    if path == Path::new("/") {
        let message = "an archive cannot be kept in the root directory".to_owned();
        reader.refuse("path", message, "name a directory below it, and use `strip_components`");
    }

    let selection = Selection {
        strip: reader.number("strip_components", 0..=100, "").unwrap_or(0) as usize,
        include: read_patterns(&mut reader, "include"),
        exclude: read_patterns(&mut reader, "exclude"),
    };
    let max_mb = reader.number("max_mb", 1..=1 << 30, "").unwrap_or(DEFAULT_MAX_MB);
    let owner = reader.owned("owner");
    let group = reader.owned("group");
    reader.at_most_one(&["source", "url"]);
    let source = reader.absolute("source");

    let mut errors = reader.done(()).err().unwrap_or_default();
    let mode = check_mode(fields, "mode", &mut errors);
    let origin = read_origin(fields, source, &mut errors);
    let Some(origin) = origin.filter(|_| errors.is_empty()) else { return Err(errors) };

    let bytes_max = max_mb.unsigned_abs() << 20;
    let declared = Declaration { path, origin, selection, owner, group, mode, bytes_max };
    Ok(Arc::new(Archive { declared: Arc::new(declared), digests: Arc::default() }))
}

fn read_origin(
    fields: &Fields,
    source: Option<PathBuf>,
    errors: &mut Vec<FieldError>,
) -> Option<Origin> {
    let reader = Reader::new(fields);
    let Some(path) = source else {
        if reader.has("url") {
            return Download::read(fields, errors).map(Origin::Download);
        }
        let message = "an `archive` resource needs `source` or `url`".to_owned();
        errors.push(mistake("url", message, "name the archive to unpack"));
        return None;
    };

    let sha256 = reader.text("sha256").map(parse_digest);
    if sha256 == Some(None) {
        let message = "`sha256` must have 64 hexadecimal digits".to_owned();
        errors.push(mistake("sha256", message, "use the output of `sha256sum FILE`"));
    }
    Some(Origin::File { path, sha256: sha256.flatten() })
}

fn read_patterns(reader: &mut Reader<'_>, field: &'static str) -> Vec<String> {
    let patterns = Vec::from_iter(reader.list(field).iter().flatten().map(|it| super::clean(it)));
    if let Err(why) = Globs::new(&patterns) {
        reader.refuse(field, format!("`{field}`: {why}"), "write a pattern such as `bin/*`");
    }
    patterns
}

#[derive(Debug)]
struct Archive {
    declared: Arc<Declaration>,
    digests: Arc<Mutex<Digests>>,
}

impl Archive {
    fn source(&self) -> Option<&Path> {
        match &self.declared.origin {
            Origin::File { path, .. } => Some(path),
            Origin::Download(_) => None,
        }
    }
}

#[async_trait]
impl Resource for Archive {
    fn watches(&self) -> Vec<Watch> {
        let path = &self.declared.path;
        let mut watches = vec![Watch::Tree(path.as_path().into())];
        if path.is_symlink() {
            watches.extend(crate::kind::led_to(path).pop().map(|real| Watch::Tree(real.into())));
        }
        watches.extend(self.source().into_iter().flat_map(crate::kind::edit::watches));
        watches
    }

    fn hints(&self) -> Hints {
        Hints { path: Some(self.declared.path.clone()), directory: true }
    }

    fn writes_at(&self) -> Option<PathBuf> {
        Some(self.declared.path.join("*"))
    }

    fn relations(&self) -> Option<Relations> {
        let Declaration { path, owner, group, .. } = &*self.declared;
        Some(Relations {
            after: Vec::from_iter(self.source().map(Path::to_owned)),
            before: vec![path.clone()],
            ..Relations::of_accounts(owner.as_deref(), group.as_deref()).unwrap_or_default()
        })
    }

    fn copies_directory(&self) -> bool {
        true
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let declared = self.declared.clone();
        let digests = self.digests.clone();
        let cx = cx.clone();
        blocking(move || {
            let mut digests = digests.lock().unwrap_or_else(PoisonError::into_inner);
            unpack::run(&declared, &mut digests, &cx)
        })
        .await
    }
}
