//! The kind `file`: manages the content, owner, group and mode of a file, link or directory. A
//! trailing slash in the path means a directory.
//!
//! When the graph is compiled, `fields` turns the declaration into the `wanted` state. At each run,
//! `effects` observes the path, asks `plan` for the actions, and performs them. The *body* of a
//! resource says where its content comes from, such as a string, a template or a download.
//!
//! A missing file with declared content is created. If neither content nor `state` is declared, a
//! missing file is an error. Each of the following changes happens only if its field is set:
//!
//! - `parents` creates missing parent directories;
//! - `recurse` removes a directory that is not empty;
//! - `purge` removes unwanted entries of a directory;
//! - `force` replaces a directory by a file, or the reverse.
//!
//! A symbolic link at the end of the path, or inside a managed directory, is never followed. A link
//! earlier in the path is followed only if it is trusted. A link is trusted if root or the agent's
//! user owns it. A link is also trusted if it is in a safe directory. A safe directory belongs to
//! root or to the agent's user, and is writable only by its owner.

mod allowances;
mod aspects;
mod content;
pub mod copied_mode;
mod describe;
pub(super) mod effects;
mod field_table;
pub(super) mod fields;
mod mirror;
mod observed;
mod old_source;
pub(super) mod overrides;
mod path;
mod plan;
mod spared;
mod staged;
pub mod template;
mod tree;
pub(super) mod tree_permissions;
pub mod undo;
mod wanted;
mod warnings;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;

use self::field_table::{FIELDS, FOREIGN_FIELDS};
pub use self::path::result_path;
use self::wanted::{Body, State, Wanted};
use super::pkg::keys;
use crate::kind::fields::flag;
use crate::kind::{
    Conduct, Context, Damage, FieldError, Hints, Kind, KindPaths, Outcome, Pace, Power, Relations,
    Resource, VALIDATE, Watch,
};
use crate::shared::validate;
use quorate_base::disk::CHANGES;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::blocking::blocking;
use quorate_machine::directory::led_to;
use quorate_machine::obstacle::OTHER_WRITER;
use quorate_machine::own_moves::MoveAnnouncer;
use quorate_machine::path::clean;
use quorate_machine::small_file;

/// The description of the kind. [`Kind`] explains each field.
pub(crate) static KIND: Kind = Kind {
    places: PATH_FIELDS,
    paths: Some(KindPaths {
        // These fields would override a `path` that a collect rule has set.
        rivals: &["dirname", "basename"],
        of: |id, fields| vec![result_path(id.name(), fields)],
        ..KindPaths::PATH
    }),
    inputs: input_fields,
    sealable: &["content", "url"],
    inverse: fields_for_removal,
    managed_object: |id, fields| Some(clean(&path::declared_path(id.name(), fields))),
    aspects: |_, fields| aspects::of_fields(fields),
    warnings: warnings::all,
    flapping_cause,
    needed_allowances: allowances::needed,
    undo: Some(&undo::Files),
    other_names: "copy",
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new("file", CONDUCT, FIELDS, build)
};

/// A file only writes data, and removing it is destructive. A failed download is retried more
/// slowly than a local failure.
const CONDUCT: Conduct = Conduct {
    power: Power::Content,
    retries: |fields| Some(if fields.contains_key("url") { Pace::Slow } else { Pace::Quick }),
    damage: Damage { removal: Some("deletes it"), ..Damage::NONE },
    runs_in_container: true,
};

/// The fields that together give the managed path.
const PATH_FIELDS: &[&str] = &["path", "dirname", "basename"];

/// The fields that take the content from local files.
const INPUT_FIELDS: &[&str] = &["source", "fragments", "template"];

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let (path, wanted) = fields::parse_wanted(id, fields)?;
    Ok(Arc::new(File { path: path.into(), wanted }))
}

/// A `file` resource with valid fields.
#[derive(Debug)]
struct File {
    /// The normalized absolute path, without a trailing slash.
    path: Arc<Path>,
    wanted: Wanted,
}

#[async_trait]
impl Resource for File {
    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        if self.blocks() {
            return effects::run(&self.path, &self.wanted, cx);
        }
        Box::pin(self.run_on_own_thread(cx)).await
    }

    /// Most files do blocking I/O in a thread pool that they all share. A download or the
    /// permissions of a large tree can take long, so those runs get their own thread instead.
    fn blocks(&self) -> bool {
        !matches!(self.wanted.body, Body::Download(_) | Body::TreePermissions(_))
    }

    /// Watches the managed path, and the local files that its content comes from.
    fn watches(&self) -> Vec<Watch> {
        let watch_path = |path: Arc<Path>| Watch::Path { path, children: false };
        let managed = self.path.clone();
        match &self.wanted.body {
            Body::Any | Body::Content(_) | Body::Link(_) | Body::Download(_) => {
                vec![watch_path(managed)]
            }
            Body::Copy(source) | Body::Template(source) => {
                let mut watches = vec![watch_path(managed), watch_path(source.as_path().into())];
                // The watch of a link does not report changes of its target.
                if source.is_symlink() {
                    let link_targets = led_to(source);
                    for target in link_targets {
                        watches.push(watch_path(target.into()));
                    }
                }
                watches
            }
            Body::Fragments(fragments) => {
                let mut watches = vec![watch_path(managed)];
                for fragment in fragments {
                    let path = fragment.path.as_path().into();
                    watches.push(Watch::Path { path, children: fragment.directory });
                }
                watches
            }
            Body::Tree { source: Some(source), .. } => {
                vec![Watch::Tree(managed), Watch::Tree(source.as_path().into())]
            }
            Body::Tree { source: None, .. } | Body::TreePermissions(_) => {
                vec![Watch::Tree(managed)]
            }
        }
    }

    fn hints(&self) -> Hints {
        let creates_directory = self.wanted.directory && self.wanted.creates_if_missing();
        Hints { path: Some(self.path.to_path_buf()), directory: creates_directory }
    }

    fn writes_at(&self) -> Option<PathBuf> {
        // The agent may create the directory of an unmounted mount point, but must not write into
        // it. A copied directory does write into it, so it reports a path below its own.
        if self.copies_directory() {
            return Some(self.path.join("*"));
        }
        Some(self.path.to_path_buf())
    }

    /// Orders the file relative to its owner and group. A list of package repositories, such as
    /// apt's `sources.list`, also reports its signing keys, so that packages wait for those.
    fn relations(&self) -> Option<Relations> {
        let Wanted { owner, group, state, .. } = &self.wanted;
        let accounts = Relations::of_accounts(owner.as_deref(), group.as_deref());

        if *state == State::Absent {
            return Some(Relations { absent: true, ..accounts.unwrap_or_default() });
        }
        if keys::is_source_list(&self.path) {
            let package_keys =
                keys::named_in(&String::from_utf8_lossy(&self.read_wanted_content()));
            return Some(Relations { package_keys, ..accounts.unwrap_or_default() });
        }
        accounts
    }

    fn depends_on_labels(&self) -> bool {
        matches!(self.wanted.body, Body::Template(_))
    }

    fn copies_directory(&self) -> bool {
        matches!(self.wanted.body, Body::Tree { source: Some(_), .. })
    }

    fn depends_on_managed_paths(&self) -> bool {
        matches!(self.wanted.body, Body::Tree { purge: true, .. })
    }
}

impl File {
    async fn run_on_own_thread(&self, cx: &Context) -> Result<Outcome, String> {
        let path = self.path.clone();
        let wanted = self.wanted.clone();
        let cx = cx.clone();
        blocking(move || effects::run(&path, &wanted, &cx)).await
    }

    /// Returns the declared content, or that of the local files from which it comes.
    fn read_wanted_content(&self) -> Vec<u8> {
        let mut sources = match &self.wanted.body {
            Body::Content(content) => return content.bytes().to_vec(),
            Body::Tree { source, .. } => Vec::from_iter(source.clone()),
            body => content::sources(body),
        };

        // A source that is a directory contributes its entries.
        let mut files_in_directories = Vec::new();
        for source in &sources {
            let Ok(entries) = fs::read_dir(source) else { continue };
            for entry in entries.flatten() {
                files_in_directories.push(entry.path());
            }
        }
        sources.append(&mut files_in_directories);

        let contents: Vec<_> = sources.iter().map(|source| small_file::read(source)).collect();
        contents.join(&b'\n')
    }
}

/// Manages a path on behalf of a resource of another kind, as a `file` with these fields would.
/// Does blocking I/O.
pub(super) fn run_as_file(path: &str, fields: &Fields, cx: &Context) -> Result<Outcome, String> {
    let id = ResourceId::new(KIND.name, path);
    let (path, wanted) = fields::parse_wanted(&id, fields).map_err(|errors| {
        let messages: Vec<_> = errors.into_iter().map(|error| error.message).collect();
        messages.join("; ")
    })?;

    // The default `mover` does not hide this write's rename from the caller's watches.
    let cx = Context { mover: MoveAnnouncer::default(), ..cx.clone() };
    let outcome = effects::run(&path, &wanted, &cx)?;
    if matches!(outcome, Outcome::Changed(_)) {
        // Include the path in the next sync to disk.
        CHANGES.places().add_entry(&path);
    }
    Ok(outcome)
}

/// Whether `once: true` makes this field apply only at creation. A new `content`, for example, then
/// does not change an existing file, nor a new `password` an existing account.
pub fn is_kept_by_once(fields: &Fields, field: &str) -> bool {
    let initial_fields =
        ["content", "source", "template", "fragments", "url", "sha256", "password"];
    flag(fields, "once") && initial_fields.contains(&field)
}

/// Returns the fields that hold the paths of input files.
fn input_fields(fields: &Fields) -> &'static [&'static str] {
    // With `symlink`, `source` is the target of the link, and is not read.
    if flag(fields, "symlink") { &["fragments", "template"] } else { INPUT_FIELDS }
}

/// Returns the fields of a resource that removes this file. A directory is removed only if it is
/// empty.
fn fields_for_removal(fields: &Fields) -> Option<Fields> {
    // If the file is validated together with others, so is its removal.
    let is_validated_with_others = validate::set_of(fields).is_some();

    let mut removal = fields.clone();
    removal.retain(|name, _| {
        PATH_FIELDS.contains(&name) || (is_validated_with_others && name == VALIDATE)
    });
    removal.insert("state", Value::Str("absent".to_owned()));
    Some(removal)
}

/// Names another program as the likely cause of repeated changes. They can be normal, though, if
/// the resource copies an input file or sets the permissions of a whole tree.
fn flapping_cause(fields: &Fields) -> Option<&'static str> {
    let follows_input = INPUT_FIELDS.iter().any(|field| fields.contains_key(field));
    if follows_input || fields::sets_tree_permissions(fields) {
        return None;
    }
    Some(OTHER_WRITER)
}

#[cfg(test)]
mod tests;
