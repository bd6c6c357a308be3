//! The kind `archive`: keeps the content of a tar or zip archive in a directory.
//!
//! A run, in `unpack`, has these stages:
//!
//! 1. If the release is new, `origin` opens it, `formats` reads it, and `contents` checks all of
//!    its entries. The `manifest` remembers them, so later runs need the archive only for a repair.
//! 2. `survey` looks at each path, and `plan` decides. A path may belong to one of the
//!    `neighbours`, to another resource, or to the application.
//! 3. If there is `room`, the files of others that the run replaces are `kept`.
//! 4. `recording` tells the ledger, and the manifest is saved. Only then does `write` change files.
//!
//! So at any moment, the stored manifest knows every content that the resource may have written.
//! Anything else comes from others, and neither a new release nor the `undo` deletes it.

mod adoption;
mod compression;
mod contents;
mod digest;
mod downloads;
mod error;
mod formats;
mod item;
mod kept;
mod links;
mod manifest;
mod neighbours;
mod origin;
mod ownership;
#[cfg(test)]
mod packers;
mod padding;
mod patterns;
mod plan;
mod raw_entry;
mod recording;
mod room;
mod sparse;
mod spool;
mod stored;
mod survey;
mod takeover;
mod tar_entries;
mod tar_extensions;
#[cfg(test)]
mod tests;
mod turn;
mod undo;
mod unpack;
mod write;
mod zstd;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;

use self::contents::Selection;
use self::origin::Origin;
use super::file::fields::check_mode;
use super::file::overrides::Decided;
use super::file::undo::ALL_PATHS;
use crate::kind::fields::Reader;
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Hints, Kind, KindPaths, Outcome, Pace,
    PathFilter, Power, Relations, Resource, Watch,
};
use crate::names::ARCHIVE;
use crate::shared::paths::mode::Mode;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::blocking::blocking;

const DEFAULT_MAX_MB: i64 = 4096;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("path", "the directory to unpack into; default: the resource's name")
        .also_called("dest destination"),
    FieldDef::text("source", "the path of an archive on the host or in the site")
        .also_called("src from deb"),
    FieldDef::text("url", "the URL of an archive to download; needs `sha256` or `sha512`")
        .also_called("baseurl uri uris repo"),
    FieldDef::text("sha256", "the checksum of the archive").also_called("checksum source_hash"),
    FieldDef::text("sha512", "a SHA-512 checksum, instead of `sha256`"),
    FieldDef::int("strip_components", "how many leading directories to remove from each path"),
    FieldDef::list(
        "include",
        "unpack only these paths or patterns, written as they appear after unpacking",
    ),
    FieldDef::list(
        "exclude",
        "like `include`, but these paths are skipped, and deleted if they were unpacked earlier \
         and are unchanged",
    ),
    FieldDef::list(
        "once",
        "like `include`, but these paths are unpacked once, and never repaired or upgraded; an \
         upgrade still adds its new files there, and a rollback leaves them",
    ),
    FieldDef::text(
        "owner",
        "the user who owns the files (name or ID); paths in `once` follow a change, unless they \
         have another owner than the rest",
    )
    .also_called("user"),
    FieldDef::text("group", "like `owner`, for the group"),
    FieldDef::text(
        "mode",
        "the mode of the files and, with `x` added, of new directories; by default, they keep \
         their modes and times from the archive, without setuid and setgid bits",
    )
    .also_called("permissions permission perms chmod"),
    FieldDef::int("max_mb", "the limit for the unpacked size, in MiB; default: 4096"),
];

const FOREIGN_FIELDS: &[(&str, &str)] =
    &[("remote_src creates", "remove it, and name the archive in `source` or `url`")];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Slow),
    damage: Damage { undo: Some("deletes the files that it has unpacked"), ..Damage::NONE },
    runs_in_container: true,
};

/// The kind `archive`.
pub(crate) static KIND: Kind = Kind {
    places: &["path"],
    paths: Some(KindPaths::PATH),
    inputs: |_| &["source"],
    sealable: &["url"],
    flapping_cause: |_| Some("another program may be changing an unpacked file; list it in `once`"),
    warnings: patterns::warnings,
    undo: Some(&undo::Archives),
    unpacked_trees: neighbours::load_trees,
    other_names: "unarchive extract",
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new(ARCHIVE, CONDUCT, FIELDS, build)
};

/// The declaration of an `archive` resource.
#[derive(Debug)]
struct Declaration {
    path: PathBuf,
    origin: Origin,
    selection: Selection,
    once: Vec<String>,
    owner: Option<String>,
    group: Option<String>,
    mode: Option<Mode>,
    /// Which of the last three are set.
    rights: Decided,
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
        include: patterns::read(&mut reader, "include"),
        exclude: patterns::read(&mut reader, "exclude"),
    };
    let once = patterns::read(&mut reader, "once");
    let max_mb = reader.number("max_mb", 1..=1 << 30, "").unwrap_or(DEFAULT_MAX_MB);
    let owner = reader.owned("owner");
    let group = reader.owned("group");

    let mut errors = reader.done(()).err().unwrap_or_default();
    let mode = check_mode(fields, "mode", &mut errors);
    let origin = Origin::read(fields, &mut errors);
    let Some(origin) = origin.filter(|_| errors.is_empty()) else { return Err(errors) };

    let bytes_max = max_mb.unsigned_abs() << 20;
    let rights = Decided::of_rights(fields);
    let declared =
        Declaration { path, origin, selection, once, owner, group, mode, rights, bytes_max };
    Ok(Arc::new(Archive { declared: Arc::new(declared), watched: PathFilter::default() }))
}

#[derive(Debug)]
struct Archive {
    declared: Arc<Declaration>,
    watched: PathFilter,
}

impl Archive {
    fn source(&self) -> Option<&Path> {
        match &self.declared.origin {
            Origin::File { path, .. } => Some(path),
            Origin::Download { .. } => None,
        }
    }
}

#[async_trait]
impl Resource for Archive {
    fn watches(&self) -> Vec<Watch> {
        let path = &self.declared.path;
        let watch = |path: PathBuf| Watch::PartOfTree(path.into(), self.watched.clone());
        let mut watches = vec![watch(path.clone())];
        if path.is_symlink() {
            watches.extend(quorate_machine::directory::led_to(path).pop().map(watch));
        }
        watches.extend(self.source().into_iter().flat_map(crate::shared::edit::watches));
        watches
    }

    /// The directory may become a link, and a rebuilt resource has another filter.
    fn watches_vary(&self) -> bool {
        true
    }

    fn hints(&self) -> Hints {
        Hints { path: Some(self.declared.path.clone()), directory: true }
    }

    fn writes_at(&self) -> Option<PathBuf> {
        Some(self.declared.path.join(ALL_PATHS))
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
        let watched = self.watched.clone();
        let cx = cx.clone();
        blocking(move || unpack::run(&declared, &watched, &cx)).await
    }
}
