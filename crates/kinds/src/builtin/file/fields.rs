//! Reads the fields of a `file`. Reports every mistake, such as fields that contradict each other,
//! fields without effect, and a source that overlaps the managed path.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use super::path::{clean_path, declared_path};
use super::tree_permissions::TreeModes;
use super::wanted::{Body, DeclaredContent, Fragment, State, Wanted};
use crate::kind::fields::{flag, has_nul, list, mistake, no_nul, text, too_long};
use crate::kind::validation::Changes;
use crate::kind::{FieldError, VALIDATE, str_field, validation};
use crate::shared::http::download::Download;
use crate::shared::paths::entry::CONTENT_MAX;
use crate::shared::paths::mode::Mode;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

/// Validates the fields of a `file` resource. Returns the path that the resource manages, and the
/// state that this path should have.
pub(super) fn parse_wanted(
    id: &ResourceId,
    fields: &Fields,
) -> Result<(PathBuf, Wanted), Vec<FieldError>> {
    let mut errors = Vec::new();
    no_nul(
        fields,
        &["path", "dirname", "basename", "owner", "group", "source", "template"],
        &mut errors,
    );
    let shown = check_path(id, fields, &mut errors);
    let path = clean_path(&shown);
    let directory = shown.ends_with('/');
    let state = check_state(fields, &mut errors);
    let mut mode = check_mode(fields, "mode", &mut errors);
    let dirmode = check_mode(fields, "dirmode", &mut errors);
    let content = check_content(fields, directory, state, &mut errors);
    let place = Spot { path: &path, directory, state };
    let fragments = check_fragments(fields, &place, &mut errors);
    let source = check_source(fields, &place, &mut errors);
    let template = check_template(fields, &place, &mut errors);
    let download = check_download(fields, &place, &mut errors);
    check_alone(fields, &mut errors);
    check_link(fields, &place, &mut errors);
    check_recurse(fields, &place, &mut errors);
    check_once(fields, &place, &mut errors);
    if fields.contains_key(VALIDATE) {
        let writes = has_content(fields) && !flag(fields, "symlink");
        let changes = if flag(fields, "recurse") || flag(fields, "purge") {
            Changes::Tree
        } else if writes {
            Changes::Content
        } else {
            Changes::Path
        };
        errors.extend(validation::check(fields, changes));
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let recurse = flag(fields, "recurse");
    let purge = flag(fields, "purge");
    let body = match (content, source, fragments) {
        (Some(content), ..) => Body::Content(content),
        (_, Some(source), _) if flag(fields, "symlink") => Body::Link(source),
        (_, Some(source), _) if !directory => Body::Copy(clean_path(&source.to_string_lossy())),
        (_, Some(source), _) => {
            Body::Tree { source: Some(clean_path(&source.to_string_lossy())), purge }
        }
        (.., Some(fragments)) => Body::Fragments(fragments),
        _ if template.is_some() => Body::Template(template.unwrap_or_default()),
        _ if purge => Body::Tree { source: None, purge },
        _ if directory && sets_tree_permissions(fields) => {
            let files = mode.take();
            mode = dirmode.or(files.as_ref().map(Mode::for_directories));
            Body::TreePermissions(Box::new(TreeModes { files, directories: mode.clone() }))
        }
        _ => download.map_or(Body::Any, Body::Download),
    };
    let (mode, symbolic_mode) = match mode {
        Some(Mode::Octal(bits)) => (Some(bits), None),
        mode => (None, mode.map(Box::new)),
    };
    let owned = |name| text(fields, name).map(str::to_owned);
    let wanted = Wanted {
        directory,
        state,
        body,
        owner: owned("owner"),
        group: owned("group"),
        mode,
        symbolic_mode,
        recurse,
        force: flag(fields, "force"),
        parents: flag(fields, "parents"),
        once: flag(fields, "once"),
    };
    Ok((path, wanted))
}

/// The path that a `file` resource manages, with its wanted type and state. These values are needed
/// to validate the resource's other fields.
struct Spot<'a> {
    path: &'a Path,
    directory: bool,
    state: State,
}

/// Builds the path from the resource's name and the fields `path`, `dirname` and `basename`.
/// Reports any mistakes in these values.
fn check_path<'a>(
    id: &'a ResourceId,
    fields: &'a Fields,
    errors: &mut Vec<FieldError>,
) -> Cow<'a, str> {
    if let Some(dirname) = text(fields, "dirname").filter(|dir| !dir.ends_with('/')) {
        let message = format!("`dirname` is `{dirname}`, which does not end in a slash");
        errors.push(mistake("dirname", message, &format!("write `{dirname}/`")));
    }
    if let Some(basename) = text(fields, "basename").filter(|base| base.starts_with('/')) {
        let message = format!("`basename` is `{basename}`, which starts with a slash");
        errors.push(mistake("basename", message, "give only the last part of the path"));
    }
    let path = declared_path(id.name(), fields);
    if let Some(message) = too_long(&path) {
        errors.push(FieldError {
            field: None,
            message,
            help: Some("choose a shorter path".into()),
        });
        // Return a valid placeholder path, so that later checks report no follow-up errors.
        return Cow::Borrowed(if path.ends_with('/') { "/long/" } else { "/long" });
    }
    if !path.starts_with('/') {
        let field = ["dirname", "path"].into_iter().find(|name| text(fields, name).is_some());
        errors.push(FieldError {
            field,
            message: format!("the path `{path}` is not absolute"),
            help: Some("set `path` or the resource name to a path that starts with a slash".into()),
        });
    }
    // Report a NUL byte here only if it comes from the resource's name. If the byte comes from a
    // field, `no_nul` reports it.
    let in_field = |name: &str| text(fields, name).is_some_and(has_nul);
    if has_nul(&path) && !["path", "dirname", "basename"].into_iter().any(in_field) {
        errors.push(FieldError {
            field: None,
            message: "the path contains a NUL byte".to_owned(),
            help: Some("remove it".to_owned()),
        });
    }
    path
}

fn check_state(fields: &Fields, errors: &mut Vec<FieldError>) -> State {
    match text(fields, "state") {
        None | Some("undefined") => State::Undefined,
        Some("exists") => State::Exists,
        Some("absent") => State::Absent,
        Some(other) => {
            let message = format!("`state` cannot be `{other}`");
            let help = match other {
                "directory" => "write `state: exists`, and end the path with a slash",
                "link" => "remove `state`, add `symlink: true`, and put the target in `source`",
                _ => "write `exists`, `absent` or `undefined`",
            };
            errors.push(mistake("state", message, help));
            State::Undefined
        }
    }
}

pub(crate) fn check_mode(
    fields: &Fields,
    name: &'static str,
    errors: &mut Vec<FieldError>,
) -> Option<Mode> {
    let written = text(fields, name)?;
    let mode = Mode::parse(written);
    if mode.is_none() {
        let message = format!("`{name}` is `{written}`, which is not an octal mode up to 7777");
        let help = match super::warnings::meant_mode(written) {
            Some(meant) => {
                format!("decimal {written} is octal {meant}: write `{name}: \"{meant}\"`")
            }
            None if ["=u", "=g", "=o"].iter().any(|copy| written.contains(copy)) => {
                "copy only from a class that no later clause changes, or list the permissions"
                    .to_owned()
            }
            None if written.contains(['=', '+', '-']) => {
                "write a symbolic mode as for chmod, for instance `u=rw,go=r`".to_owned()
            }
            None => "write octal digits, for instance `0644`".to_owned(),
        };
        errors.push(mistake(name, message, &help));
    }
    mode
}

/// Whether the fields of a directory set the owner, group or mode of all that it contains.
pub(crate) fn sets_tree_permissions(fields: &Fields) -> bool {
    let has = |name: &&str| fields.contains_key(name);
    flag(fields, "recurse")
        && !flag(fields, "purge")
        && text(fields, "state") != Some("absent")
        && !["source", "content", "template", "fragments", "url"].iter().any(has)
        && ["owner", "group", "mode", "dirmode"].iter().any(has)
}

fn check_content(
    fields: &Fields,
    directory: bool,
    state: State,
    errors: &mut Vec<FieldError>,
) -> Option<DeclaredContent> {
    let content = DeclaredContent::from_fields(fields)?;
    check_filled("content", directory, state, errors);
    let bytes = content.bytes().len();
    if bytes > CONTENT_MAX {
        let message = format!("`content` has {bytes} bytes; the limit is {CONTENT_MAX}");
        errors.push(mistake("content", message, "copy large files with `source`"));
    }
    Some(content)
}

/// Checks a field that sets the file's content. Such a field is a mistake if the path is a
/// directory or the state is `absent`. The parameter `name` says which field it is.
fn check_filled(name: &'static str, directory: bool, state: State, errors: &mut Vec<FieldError>) {
    if directory {
        let help = format!("remove the slash at the end of the path, or remove `{name}`");
        errors.push(mistake(name, format!("a directory cannot have `{name}`"), &help));
    }
    if state == State::Absent {
        let help = format!("remove `{name}`, or write `state: exists`");
        errors.push(mistake(name, format!("`{name}` contradicts `state: absent`"), &help));
    }
}

fn check_fragments(
    fields: &Fields,
    spot: &Spot<'_>,
    errors: &mut Vec<FieldError>,
) -> Option<Vec<Fragment>> {
    let paths = list(fields, "fragments")?;
    check_filled("fragments", spot.directory, spot.state, errors);
    let mut refuse = |message: String, help| errors.push(mistake("fragments", message, help));
    if paths.is_empty() {
        refuse(
            "`fragments` is empty".to_owned(),
            "list at least one file, or write `content: \"\"` for an empty file",
        );
    }
    let mut fragments = Vec::new();
    for path in &paths {
        if let Some(message) = too_long(path) {
            refuse(format!("`fragments`: {message}"), "choose a shorter path");
            continue;
        }
        if !path.starts_with('/') {
            let message = format!("the fragment `{path}` is not an absolute path");
            refuse(message, "give a path that starts with a slash");
        }
        if path.contains('\0') {
            refuse("a fragment contains a NUL byte".to_owned(), "remove it");
        }
        let fragment = Fragment { path: clean_path(path), directory: path.ends_with('/') };
        let inside = fragment.directory && spot.path.parent() == Some(&fragment.path);
        if inside || fragment.path == spot.path {
            let message = format!("the fragment `{path}` would include the file in itself");
            refuse(message, "use another fragment, or change the path of the file");
        }
        fragments.push(fragment);
    }
    Some(fragments)
}

fn check_source(fields: &Fields, spot: &Spot<'_>, errors: &mut Vec<FieldError>) -> Option<PathBuf> {
    let source = text(fields, "source")?;
    if spot.state == State::Absent {
        check_filled("source", false, spot.state, errors);
    }
    if flag(fields, "symlink") {
        return Some(PathBuf::from(source));
    }
    let mut refuse = |message: String, help: &str| errors.push(mistake("source", message, help));
    if let Some(message) = too_long(source) {
        refuse(format!("`source`: {message}"), "choose a shorter path");
        return None;
    }
    if !source.starts_with('/') {
        let message = format!("`source` is `{source}`, which is not absolute");
        refuse(message, "give a path that starts with a slash");
    }
    let clean = clean_path(source);
    match (spot.directory, source.ends_with('/')) {
        (true, false) => refuse(
            format!("this resource is a directory, but its `source` is a file (`{source}`)"),
            &format!(
                "write `{source}/` if it is a directory, or remove the slash at the end of the path"
            ),
        ),
        (false, true) => refuse(
            format!("this resource is a file, but its `source` is a directory (`{source}`)"),
            "to copy a directory, end the resource's path with a slash, and add `recurse: true`",
        ),
        (true, true) if !flag(fields, "recurse") => {
            refuse("copying a directory needs `recurse`".to_owned(), "add `recurse: true`")
        }
        (true, true) if clean.starts_with(spot.path) || spot.path.starts_with(&clean) => refuse(
            format!("the source `{source}` overlaps with the target directory"),
            "change `source` or the path",
        ),
        (false, false) if clean == spot.path => refuse(
            "`source` is the same path as the managed file".to_owned(),
            "name another file, or remove `source`",
        ),
        _ => {}
    }
    Some(PathBuf::from(source))
}

/// Validates the field `template`, and adds any mistakes to `errors`. Returns the template's path,
/// or `None` if the field is absent or empty.
fn check_template(
    fields: &Fields,
    spot: &Spot<'_>,
    errors: &mut Vec<FieldError>,
) -> Option<PathBuf> {
    let path = text(fields, "template")?;
    check_filled("template", spot.directory, spot.state, errors);
    let mut refuse = |message: String, help: &str| errors.push(mistake("template", message, help));
    let clean = clean_path(path);
    if let Some(message) = too_long(path) {
        refuse(format!("`template`: {message}"), "choose a shorter path");
    } else if !path.starts_with('/') {
        let message = format!("`template` is `{path}`, which is not absolute");
        refuse(message, "give a path that starts with a slash");
    } else if path.ends_with('/') {
        refuse(
            format!("`template` must be a file, but `{path}` is a directory"),
            "name a file, without a final slash",
        );
    } else if clean == spot.path {
        refuse("`template` is the same path as the managed file".to_owned(), "name another file");
    }
    Some(clean)
}

/// Validates the fields `url` and `sha256`. Returns `None` if the resource has neither.
fn check_download(
    fields: &Fields,
    spot: &Spot<'_>,
    errors: &mut Vec<FieldError>,
) -> Option<Box<Download>> {
    fields.keys().find(|name| matches!(*name, "url" | "sha256"))?;
    check_filled("url", spot.directory, spot.state, errors);
    let others = ["content", "source", "fragments", "template"];
    if let Some(other) = others.into_iter().find(|name| fields.contains_key(name)) {
        let message = format!("`{other}` and `url` cannot be used together");
        errors.push(mistake("url", message, "keep only one of them"));
    }
    Download::read(fields, errors).map(Box::new)
}

/// Checks that at most one field sets the content.
fn check_alone(fields: &Fields, errors: &mut Vec<FieldError>) {
    let content = str_field(fields, "content").map(|_| "content");
    let source = text(fields, "source").map(|_| "source");
    let fragments = fields.get("fragments").map(|_| "fragments");
    let template = text(fields, "template").map(|_| "template");
    let given = [content, source, fragments, template].into_iter().flatten();
    for (first, second) in given.clone().zip(given.skip(1)) {
        let message = format!("`{first}` and `{second}` cannot be used together");
        errors.push(mistake(second, message, "keep only one of them"));
    }
}

/// Whether a field says what the path must contain.
pub(super) fn has_content(fields: &Fields) -> bool {
    ["content", "source", "fragments", "template", "url"].iter().any(|it| fields.contains_key(it))
}

fn check_once(fields: &Fields, spot: &Spot<'_>, errors: &mut Vec<FieldError>) {
    if !flag(fields, "once") {
        return;
    }
    if spot.directory {
        let message = "`once` is for files, but the path ends in a slash".to_owned();
        errors.push(mistake("once", message, "declare each file by itself, or use an `archive`"));
    } else if spot.state == State::Absent {
        check_filled("once", false, spot.state, errors);
    }
}

fn check_link(fields: &Fields, spot: &Spot<'_>, errors: &mut Vec<FieldError>) {
    if !flag(fields, "symlink") {
        return;
    }
    let mut refuse = |field, message: &str, help| {
        errors.push(mistake(field, message.to_owned(), help));
    };
    if text(fields, "source").is_none() {
        refuse("symlink", "`symlink` needs `source`", "add `source`, the target of the link");
    }
    if spot.directory {
        refuse(
            "symlink",
            "the path of a link cannot end in a slash",
            "remove the slash at the end of the path",
        );
    }
    if text(fields, "mode").is_some() {
        refuse(
            "mode",
            "a symbolic link cannot have a `mode`",
            "remove `mode`, or set it for the target of the link",
        );
    }
}

fn check_recurse(fields: &Fields, spot: &Spot<'_>, errors: &mut Vec<FieldError>) {
    let (recurse, purge) = (flag(fields, "recurse"), flag(fields, "purge"));
    let absent = spot.state == State::Absent;
    let mut refuse = |field, message: &str, help| {
        errors.push(mistake(field, message.to_owned(), help));
    };
    for (name, given) in [("recurse", recurse), ("purge", purge)] {
        let makes_room = name == "recurse" && flag(fields, "force");
        if given && !spot.directory && !makes_room {
            refuse(
                name,
                &format!("`{name}` is for directories, but the path does not end in a slash"),
                "end the path with a slash, or remove this field",
            );
        }
    }
    if purge && !recurse {
        refuse("purge", "`purge` needs `recurse`", "add `recurse: true`");
    }
    if purge && absent {
        refuse("purge", "`purge` contradicts `state: absent`", "remove `purge`");
    }
    let sets_rights = spot.directory && sets_tree_permissions(fields);
    if !sets_rights && text(fields, "dirmode").is_some() {
        refuse(
            "dirmode",
            "`dirmode` needs a directory with `recurse`, and without `source` or `purge`",
            "write `mode` for the directory itself",
        );
    }
    let useful = purge || absent || sets_rights || text(fields, "source").is_some();
    if recurse && spot.directory && !useful {
        refuse(
            "recurse",
            "`recurse` does nothing without `source`, `purge`, `owner`, `mode` or `state: absent`",
            "add one of them, or remove `recurse`",
        );
    }
    if (purge || absent || recurse) && spot.path == Path::new("/") {
        refuse(
            "path",
            "the root directory cannot be purged, removed or used as the target of a copy",
            "name another path",
        );
    }
}
