//! The kind `file`: manages the content, owner, group and mode of a file, link or directory. A
//! trailing slash in the path means a directory.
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
mod content;
pub mod copied_mode;
pub(super) mod effects;
pub(super) mod fields;
mod mirror;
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
mod warnings;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
pub use path::result_path;
use plan::{Body, Wanted};

use super::pkg::keys;
use crate::kind::fields::flag;
use crate::kind::{
    Aspect, Conduct, Context, Damage, FieldDef, FieldError, Hints, Kind, KindPaths, Outcome, Pace,
    Power, Resource, Watch,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::directory::led_to;
use quorate_machine::obstacle::OTHER_WRITER;
use quorate_machine::path::clean;
use quorate_machine::small_file;

const FIELDS: &[FieldDef] = &[
    FieldDef::text(
        "path",
        "absolute path, with a trailing slash for a directory; default: the resource name",
    )
    .also_called("dest destination"),
    FieldDef::text("dirname", "replaces the directory part of the path; must end in a slash"),
    FieldDef::text("basename", "replaces the last part of the path; must not start with a slash"),
    FieldDef::choice(
        "state",
        &["exists", "absent", "undefined"],
        "`exists` creates the path and `absent` deletes it; by default, a file is created \
              only if you give its content",
    )
    .also_called("ensure status action")
    .in_ansible(&[("present", "exists")]),
    FieldDef::text(
        "content",
        "the whole content of the file; by default, the content is left as it is",
    )
    .also_called("block text body data"),
    FieldDef::text(
        "source",
        "a file or directory to copy, with its permissions (a directory must end in a slash); \
         with `symlink`, the target of the link",
    )
    .also_called("from deb"),
    FieldDef::text("template", "the path of a Jinja template file that produces the content"),
    FieldDef::list(
        "fragments",
        "local files to concatenate, each starting on a new line; a path with a trailing \
              slash adds all files in that directory, sorted by name",
    ),
    FieldDef::flag(
        "recurse",
        "also manage everything inside the directory; without `source` or `purge`, this works \
         like `chown -R` and `chmod -R`, but follows no link, and skips mount points and files \
         that another resource manages; each change causes a full scan, so set `meta.poll` \
         for a busy directory",
    )
    .also_called("recursive"),
    FieldDef::flag(
        "purge",
        "removes everything in the directory that is not in `source` and that no other \
              resource manages; needs `recurse`",
    ),
    FieldDef::flag(
        "force",
        "allows replacing a directory with a file, or a file with a directory; to replace a \
             non-empty directory, also set `recurse`",
    ),
    FieldDef::flag(
        "once",
        "writes the file only if it is missing, and then leaves its content to the application; \
         `owner`, `group` and `mode` still apply",
    ),
    FieldDef::flag("symlink", "makes the path a symbolic link to `source`"),
    FieldDef::flag("parents", "creates missing parent directories with mode 0755")
        .also_called("makedirs mkdir create_dirs create_parents"),
    FieldDef::text(
        "owner",
        "the user who owns the file (name or ID); if a package creates the user, the agent tries \
         again after the installation",
    )
    .also_called("user"),
    FieldDef::text("group", "the group of the file (name or ID)"),
    FieldDef::text(
        "mode",
        "permissions such as `0644`, `4755` or `u=rwX,go-w`; default: the mode of `source`, or \
         else 0644 for a new file, 0600 with private content, and 0755 for a new directory; a \
         path of others gets no new readers",
    )
    .also_called("permissions permission perms chmod"),
    FieldDef::text(
        "dirmode",
        "with `recurse`: the mode of directories; default: `mode`, plus `x` for everyone who may \
         read",
    ),
    FieldDef::text(
        "url",
        "an HTTP or HTTPS URL to download the content from; needs `sha256`; the download uses the \
         host's CA certificates and the agent's `https_proxy`, `http_proxy`, `all_proxy` and \
         `no_proxy`",
    )
    .also_called("baseurl uri uris repo"),
    FieldDef::text(
        "sha256",
        "the checksum of the download; a file that already matches is not downloaded again",
    )
    .also_called("checksum source_hash"),
    crate::shared::validate::FIELD,
];

const FOREIGN_FIELDS: &[(&str, &str)] = &[
    ("src", "write `source` to copy a file, or `template` to fill in its `{{ … }}`"),
    ("target link", "for a link, write `symlink: true`, and put the target in `source`"),
    ("type directory", "for a directory, write `state: exists`, and end the name with `/`"),
    ("line regexp", "to edit single lines, use the kind `line`"),
    ("replace overwrite", "to write the file only if it is missing, write `once: true`"),
    ("backup", "remove it; `quorate copy` shows the content that the agent has replaced"),
    ("remote_src", "remove it; an absolute `source` is a file on the host"),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Content,
    retries: |fields| Some(if fields.contains_key("url") { Pace::Slow } else { Pace::Quick }),
    harm: Damage { removal: Some("deletes it"), ..Damage::NONE },
    runs_in_container: true,
};

/// The kind `file`.
pub(crate) static KIND: Kind = Kind {
    places: &["path", "dirname", "basename"],
    paths: Some(KindPaths {
        rivals: &["dirname", "basename"],
        of: |id, fields| vec![result_path(id.name(), fields)],
        ..KindPaths::PATH
    }),
    inputs,
    sealable: &["content", "url"],
    inverse,
    managed_object,
    aspects,
    warnings: warnings::all,
    flapping_cause,
    consents: allowances::needed,
    undo: Some(&undo::Files),
    other_names: "copy",
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new("file", CONDUCT, FIELDS, build)
};

/// Returns the fields that hold the paths of input files. If `symlink` is set, `source` is the
/// link's target, so it is not an input file.
fn inputs(fields: &Fields) -> &'static [&'static str] {
    match flag(fields, "symlink") {
        true => &["fragments", "template"],
        false => &["source", "fragments", "template"],
    }
}

/// Returns the fields for a `file` resource that removes the file. The result keeps the path and
/// sets `state: absent`. A directory is removed only if it is empty.
fn inverse(fields: &Fields) -> Option<Fields> {
    let places = ["path", "dirname", "basename"];
    let mut inverse = fields.clone();
    let is_in_set = crate::shared::validate::set_of(fields).is_some();
    inverse
        .retain(|name, _| places.contains(&name) || (is_in_set && name == crate::kind::VALIDATE));
    inverse.insert("state", Value::Str("absent".to_owned()));
    Some(inverse)
}

fn managed_object(id: &ResourceId, fields: &Fields) -> Option<String> {
    Some(clean(&path::declared_path(id.name(), fields)))
}

fn aspects(_: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    let mut aspects = Vec::new();
    // With `recurse`, several directories can be copied into the same destination. So different
    // values for `source` are not a conflict.
    let tree = flag(fields, "recurse");
    // Other resources may edit a file that is written only once.
    let is_once = flag(fields, "once");
    for (name, value) in fields {
        aspects.extend(match (name, value) {
            ("state", Value::Str(state)) if state == "absent" => Some(Aspect::Exists(false)),
            ("state", Value::Str(state)) if state == "exists" => Some(Aspect::Exists(true)),
            ("content" | "source" | "fragments" | "template" | "sha256", _) if is_once => None,
            ("content", Value::Str(content)) => Some(Aspect::Whole(content.clone())),
            ("source" | "fragments", _) if tree => None,
            ("source" | "fragments" | "template", _) => {
                Some(Aspect::Made(format!("{name} {value:?}")))
            }
            ("sha256", Value::Str(digest)) => {
                crate::shared::http::download::parse_digest(digest).map(Aspect::Made)
            }
            // The result of these depends on the path.
            ("mode", Value::Str(mode)) if mode.contains(['=', '+', '-']) => None,
            ("mode", _) if fields::sets_tree_rights(fields) => None,
            ("mode", Value::Str(mode)) => {
                let digits = mode.trim_start_matches("0o").trim_start_matches('0');
                Some(Aspect::Attribute("mode", digits.to_owned()))
            }
            ("owner", Value::Str(owner)) => Some(Aspect::Attribute("owner", owner.clone())),
            ("group", Value::Str(group)) => Some(Aspect::Attribute("group", group.clone())),
            _ => None,
        });
    }
    aspects
}

/// Whether `once` keeps a new value of this field from an existing file or account.
pub fn is_kept_by_once(fields: &Fields, field: &str) -> bool {
    let written = ["content", "source", "template", "fragments", "url", "sha256", "password"];
    flag(fields, "once") && written.contains(&field)
}

fn flapping_cause(fields: &Fields) -> Option<&'static str> {
    let read = ["source", "fragments", "template"];
    let copies = read.iter().any(|field| fields.contains_key(field));
    (!copies && !fields::sets_tree_rights(fields)).then_some(OTHER_WRITER)
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let (path, wanted) = fields::wanted(id, fields)?;
    Ok(Arc::new(File { path: path.into(), wanted }))
}

/// Manages a path on behalf of the running resource, as a `file` with these fields would. This
/// blocks.
pub(super) fn run_for(path: &str, fields: &Fields, cx: &Context) -> Result<Outcome, String> {
    let (path, wanted) =
        fields::wanted(&ResourceId::new(KIND.name, path), fields).map_err(|errors| {
            Vec::from_iter(errors.into_iter().map(|error| error.message)).join("; ")
        })?;
    let outcome =
        effects::run(&path, &wanted, &Context { mover: Default::default(), ..cx.clone() })?;
    if matches!(outcome, Outcome::Changed(_)) {
        quorate_base::disk::CHANGES.places().add_entry(&path);
    }
    Ok(outcome)
}

#[derive(Debug)]
struct File {
    /// The normalized absolute path, without a trailing slash.
    path: Arc<Path>,
    wanted: Wanted,
}

#[async_trait]
impl Resource for File {
    fn watches(&self) -> Vec<Watch> {
        let entry = |path: Arc<Path>| Watch::Path { path, children: false };
        match &self.wanted.body {
            Body::Any | Body::Content(_) | Body::Link(_) | Body::Download(_) => {
                vec![entry(self.path.clone())]
            }
            Body::Copy(source) | Body::Template(source) => {
                let links = if source.is_symlink() { led_to(source) } else { Vec::new() };
                let links = links.into_iter().map(|path| entry(path.into()));
                let own = [entry(self.path.clone()), entry(source.as_path().into())];
                own.into_iter().chain(links).collect()
            }
            Body::Fragments(fragments) => {
                let parts = fragments.iter().map(|fragment| Watch::Path {
                    path: fragment.path.as_path().into(),
                    children: fragment.directory,
                });
                [entry(self.path.clone())].into_iter().chain(parts).collect()
            }
            Body::TreeRights(_) => vec![Watch::Tree(self.path.clone())],
            Body::Tree { source, .. } => {
                let source = source.iter().map(|source| source.as_path().into());
                [self.path.clone()].into_iter().chain(source).map(Watch::Tree).collect()
            }
        }
    }

    fn hints(&self) -> Hints {
        let makes = self.wanted.directory && self.wanted.makes();
        Hints { path: Some(self.path.to_path_buf()), directory: makes }
    }

    /// A mount point itself may be created, but not filled.
    fn writes_at(&self) -> Option<std::path::PathBuf> {
        Some(if self.copies_directory() { self.path.join("*") } else { self.path.to_path_buf() })
    }

    fn relations(&self) -> Option<crate::kind::Relations> {
        let Wanted { owner, group, state, .. } = &self.wanted;
        let relations = crate::kind::Relations::of_accounts(owner.as_deref(), group.as_deref());
        if *state == plan::State::Absent {
            return Some(crate::kind::Relations { absent: true, ..relations.unwrap_or_default() });
        }
        if keys::is_source_list(&self.path) {
            let package_keys = keys::named_in(&String::from_utf8_lossy(&self.known_content()));
            return Some(crate::kind::Relations { package_keys, ..relations.unwrap_or_default() });
        }
        relations
    }

    /// A download or a large tree can take long, so it stays out of the pool that all files share.
    fn blocks(&self) -> bool {
        !matches!(self.wanted.body, Body::Download(_) | Body::TreeRights(_))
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

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        if self.blocks() {
            return effects::run(&self.path, &self.wanted, cx);
        }
        Box::pin(self.run_on_own_thread(cx)).await
    }
}

impl File {
    /// The declared content, or that of the local files from which it comes.
    fn known_content(&self) -> Vec<u8> {
        let mut sources = match &self.wanted.body {
            Body::Content(content) => return content.bytes().to_vec(),
            Body::Tree { source, .. } => Vec::from_iter(source.clone()),
            body => content::sources(body),
        };
        let entries = sources.iter().flat_map(std::fs::read_dir).flatten().flatten();
        sources.extend(Vec::from_iter(entries.map(|entry| entry.path())));
        Vec::from_iter(sources.iter().map(|source| small_file::read(source))).join(&b'\n')
    }

    async fn run_on_own_thread(&self, cx: &Context) -> Result<Outcome, String> {
        let path = self.path.clone();
        let wanted = self.wanted.clone();
        let cx = cx.clone();
        quorate_machine::atomic_write::blocking(move || effects::run(&path, &wanted, &cx)).await
    }
}

#[cfg(test)]
mod tests;
