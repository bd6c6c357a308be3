//! The kind `line`: makes sure that a file contains an exact line, or does not contain it.
//!
//! The resource watches the file. It does not create missing directories.

mod undo;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;

use super::atomic_write::blocking;

use super::edit::{self, Edit};
use super::fields::{Reader, flag, text, with_state_absent};
use super::file::clean;
use super::obstacle::OTHER_WRITER;
use super::{
    Aspect, Context, FieldDef, FieldError, FieldType, Hints, Kind, Outcome, Power, Resource, Watch,
    line_end, str_field,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

const FIELDS: &[FieldDef] = &[
    FieldDef {
        name: "file",
        ty: FieldType::Str,
        doc: "absolute path of the file; default: the resource's name",
    },
    FieldDef {
        name: "state",
        ty: FieldType::Str,
        doc: "`exists` (the default) or `absent`, which removes every matching line",
    },
    FieldDef {
        name: "content",
        ty: FieldType::Str,
        doc: "the line; a final line break is ignored",
    },
    FieldDef {
        name: "trim",
        ty: FieldType::Bool,
        doc: "ignore white space at the start and end of lines",
    },
    super::validate::FIELD,
];

/// The kind `line`.
pub(super) static KIND: Kind = Kind {
    places: &["file"],
    sealable: &["content"],
    inverse: with_state_absent,
    subject,
    managed_object,
    aspects,
    flapping_cause,
    undo: Some(&undo::Lines),
    // A `line` resource from another host is dangerous: it can edit any file, even `/etc/passwd`.
    ..Kind::new("line", Power::Powerful, FIELDS, build)
};

/// A `line` resource manages only one line, so several `line` resources can share a file.
fn subject(_: &ResourceId, fields: &Fields) -> Option<String> {
    Some(str_field(fields, "content")?.trim().to_owned())
}

fn managed_object(id: &ResourceId, fields: &Fields) -> Option<String> {
    Some(clean(text(fields, "file").unwrap_or(id.name())))
}

fn aspects(_: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    if flag(fields, "trim") {
        return Vec::new();
    }
    let present = text(fields, "state") != Some("absent");
    let line = str_field(fields, "content").unwrap_or_default().trim_end_matches('\n');
    vec![Aspect::Part(line.to_owned(), present)]
}

fn flapping_cause(_: &Fields) -> Option<&'static str> {
    Some(OTHER_WRITER)
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let path = reader.path_or_name("file", id.name());
    let present = reader.present();
    reader.validate();
    let mut content = reader.raw("content").unwrap_or_default();
    // The content may be the output of a command, which usually ends with a line break. Ignore that
    // line break.
    if content.ends_with('\n') {
        content.pop();
    }
    if !reader.has("content") {
        let message = "a `line` resource needs `content`".to_owned();
        reader.refuse("content", message, "add the line, for instance `content: a=b`");
    } else if content.contains(['\n', '\r']) {
        let message = "`content` has more than one line".to_owned();
        reader.refuse("content", message, "write only one line");
    }
    let wanted = Wanted { content, present, trim: reader.flag("trim") };
    reader.done(Arc::new(Line { path, wanted }) as Arc<dyn Resource>)
}

#[derive(Clone, Debug)]
struct Wanted {
    content: String,
    present: bool,
    trim: bool,
}

impl Wanted {
    /// The new content of the file, or `None` if no change is needed.
    fn plan(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut lines = bytes.split_inclusive(|byte| *byte == b'\n');
        if !self.present {
            let kept: Vec<u8> =
                lines.filter(|line| !self.is_ours(line)).flatten().copied().collect();
            return (kept.len() < bytes.len()).then_some(kept);
        }
        if lines.any(|line| self.is_ours(line)) {
            return None;
        }
        let parts = [bytes, line_end::missing(bytes), self.content.as_bytes(), line_end::of(bytes)];
        Some(parts.concat())
    }

    fn is_ours(&self, line: &[u8]) -> bool {
        let line = line_end::without(line);
        let ours = self.content.as_bytes();
        if self.trim { line.trim_ascii() == ours.trim_ascii() } else { line == ours }
    }
}

#[derive(Debug)]
struct Line {
    path: PathBuf,
    wanted: Wanted,
}

#[async_trait]
impl Resource for Line {
    fn watches(&self) -> Vec<Watch> {
        edit::watches(&self.path)
    }

    fn watches_vary(&self) -> bool {
        true
    }

    fn hints(&self) -> Hints {
        Hints { path: Some(self.path.clone()), directory: false }
    }

    fn adds_to(&self) -> Option<&Path> {
        self.wanted.present.then_some(&*self.path)
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let path = self.path.clone();
        let wanted = self.wanted.clone();
        let cx = cx.clone();
        blocking(move || {
            let step = if wanted.present { "line added" } else { "line removed" };
            let plan = |old: &[u8]| Ok(wanted.plan(old).map(|content| Edit { content, step }));
            edit::part(&path, &cx, plan, |notes, old, new| wanted.note(notes, old, new))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    use std::path::Path;

    use super::*;
    use crate::kind::test_run::{build, build_values, changed, context, would_change};
    use quorate_base::spec::Value;

    #[test]
    fn line_is_added_once_and_removed_everywhere() {
        let cases: [(bool, bool, Option<&str>, Option<&str>); 18] = [
            (true, false, None, Some("a b\n")),
            (true, false, Some(""), Some("a b\n")),
            (true, false, Some("x\n"), Some("x\na b\n")),
            (true, false, Some("x"), Some("x\na b\n")),
            (true, false, Some("a b"), None),
            (true, false, Some("x\na b\ny\n"), None),
            (true, false, Some("a b c\n a b\n"), Some("a b c\n a b\na b\n")),
            (true, true, Some("x\n\ta b \r\n"), None),
            (true, false, Some("x\r\na b\r\n"), None),
            (true, false, Some("x\r\n"), Some("x\r\na b\r\n")),
            (true, false, Some("x\r\ny"), Some("x\r\ny\r\na b\r\n")),
            (false, false, Some("a b\r\nx\r\n"), Some("x\r\n")),
            (false, false, None, None),
            (false, false, Some("x\n"), None),
            (false, false, Some("a b\nx\na b"), Some("x\n")),
            (false, false, Some(" a b\n"), None),
            (false, true, Some(" a b\nx"), Some("x")),
            (false, false, Some("a b\n"), Some("")),
        ];
        for (present, trim, old, expected) in cases {
            let wanted = Wanted { content: "a b".to_owned(), present, trim };
            let new = wanted.plan(old.unwrap_or_default().as_bytes());
            assert_eq!(new.as_deref(), expected.map(str::as_bytes), "{present} {trim} {old:?}");
            if let Some(new) = new {
                assert_eq!(wanted.plan(&new), None, "the second run changes nothing");
            }
        }
    }

    #[test]
    fn every_mistake_is_reported() {
        for (name, fields, wrong) in [
            ("rel", &[][..], &["file", "content"][..]),
            ("/f", &[("content", "a\nb"), ("state", "gone")], &["state", "content"]),
            ("/f", &[("file", "rel"), ("content", "")], &["file"]),
        ] {
            let errors = build("line", name, fields).unwrap_err();
            let fields: Vec<_> = errors.iter().map(|one| one.field.unwrap_or("-")).collect();
            assert_eq!(fields, wrong);
        }
    }

    #[tokio::test]
    async fn changed_file_keeps_its_mode_and_other_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, b"\xff\none\n").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let name = path.to_str().unwrap();
        let add = build("line", name, &[("content", "two\n")]).unwrap();
        let looking = Context { apply: false, ..context() };
        assert_eq!(would_change(add.run(&looking).await), "line added");
        assert_eq!(changed(add.run(&context()).await), "line added");
        assert_eq!(add.run(&context()).await, Ok(Outcome::Unchanged));
        assert_eq!(fs::read(&path).unwrap(), b"\xff\none\ntwo\n");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o7777, 0o600);
        let fields = [("file", name), ("content", "one"), ("state", "absent")];
        let remove = build("line", "x", &fields).unwrap();
        assert_eq!(changed(remove.run(&context()).await), "line removed");
        assert_eq!(fs::read(&path).unwrap(), b"\xff\ntwo\n");
        assert_eq!(remove.watches(), [Watch::Path { path: path.into(), children: false }]);
    }

    #[tokio::test]
    async fn other_hard_links_of_a_changed_file_are_mentioned() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, "one\n").unwrap();
        fs::hard_link(&path, dir.path().join("g")).unwrap();
        let add = build("line", path.to_str().unwrap(), &[("content", "two")]).unwrap();
        let said = changed(add.run(&context()).await);
        assert_eq!(said, "line added (other hard links to the file keep the old content)");
        assert_eq!(fs::read_to_string(dir.path().join("g")).unwrap(), "one\n");
    }

    #[tokio::test]
    async fn special_file_is_rejected_with_a_reason() {
        let dir = tempfile::tempdir().unwrap();
        let line = |path: &Path| {
            let content = ("content", Value::Str("x".to_owned()));
            build_values("line", path.to_str().unwrap(), &[content]).unwrap()
        };
        let error = line(dir.path()).run(&context()).await.unwrap_err();
        assert!(error.contains("is not a regular file"), "{error}");
        let error = line(&dir.path().join("no/f")).run(&context()).await.unwrap_err();
        assert!(error.contains("/no/, or declare it"), "{error}");
    }
}
