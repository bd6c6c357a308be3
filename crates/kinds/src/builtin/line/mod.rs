//! The kind `line`: keeps a line or a block of lines in a file, or out of it.
//!
//! The resource watches the file. It does not create missing directories.

mod fields;
mod placing;
mod plan;
mod spans;
mod undo;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;

use self::placing::Placing;
pub(crate) use self::placing::has_earlier_text;
use self::plan::{Search, Wanted};
use crate::kind::fields::{Reader, flag, text, with_state_absent};
use crate::kind::{
    Aspect, Conduct, Context, Damage, FieldDef, FieldError, Hints, Kind, KindPaths,
    NeededAllowances, Outcome, Pace, Power, Resource, Watch, str_field,
};
use crate::shared::edit;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_base::spec::rule::Allowance;
use quorate_machine::obstacle::OTHER_WRITER;
use quorate_machine::path::clean;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("file", "absolute path of the file; default: the resource's name")
        .also_called("dest path target filename"),
    FieldDef::state("`exists` (the default) or `absent`, which removes every matching line")
        .in_ansible(&[("present", "exists")]),
    FieldDef::text("content", "the line or lines; a final line break is ignored")
        .also_called("line block text body data"),
    FieldDef::flag("trim", "ignore white space at the start and end of lines"),
    FieldDef::text(
        "regexp",
        "a regular expression as in Python, without lookahead or lookbehind; `content` replaces \
         the last matching line, or every matching line if `content` itself does not match",
    )
    .also_called("match pattern"),
    FieldDef::flag(
        "backrefs",
        r"let `content` use groups of `regexp`, such as `\1`; if no line matches, nothing is added",
    ),
    FieldDef::text("insertafter", "add new lines below the last line that matches this pattern"),
    FieldDef::text(
        "insertbefore",
        "like `insertafter`, but above that line; `BOF` means the start of the file",
    ),
    FieldDef::flag("firstmatch", "use the first line that matches a pattern, instead of the last"),
    FieldDef::text(
        "marker",
        "a comment line to write above and below `content`; `{mark}` becomes `BEGIN` and `END`",
    ),
    crate::shared::validate::FIELD,
];

const CONDUCT: Conduct = Conduct {
    // A `line` resource from another host is dangerous: it can edit any file, even `/etc/passwd`.
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `line`.
pub(crate) static KIND: Kind = Kind {
    places: &["file"],
    paths: Some(KindPaths::FILE),
    sealable: &["content"],
    inverse,
    needed_allowances,
    subject,
    managed_object,
    aspects,
    flapping_cause,
    undo: Some(&undo::Lines),
    other_names: "lineinfile blockinfile file_line replace",
    ..Kind::new("line", CONDUCT, FIELDS, build)
};

/// Removes what the resource has written, but no other line that its pattern matches.
fn inverse(fields: &Fields) -> Option<Fields> {
    if flag(fields, "backrefs") {
        return None;
    }
    let mut inverse = with_state_absent(fields)?;
    if text(fields, "state") != Some("absent") {
        inverse.remove("regexp");
    }
    Some(inverse)
}

fn needed_allowances(given: &Fields, _: &Fields) -> NeededAllowances {
    let searches = ["regexp", "marker"].into_iter().filter(|name| given.contains_key(name));
    searches.map(|name| (Allowance::Remove, format!("`{name}` can remove other lines"))).collect()
}

/// A `line` resource manages only its own lines, so several `line` resources can share a file.
fn subject(_: &ResourceId, fields: &Fields) -> Option<String> {
    let own = text(fields, "marker").or(str_field(fields, "content")).or(text(fields, "regexp"));
    Some(own?.trim().to_owned())
}

fn managed_object(id: &ResourceId, fields: &Fields) -> Option<String> {
    Some(clean(text(fields, "file").unwrap_or(id.name())))
}

fn aspects(_: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    let Wanted { lines, present, trim, search, .. } = fields::read(&mut Reader::new(fields));
    let content = present.then(|| lines.join("\n"));
    match search {
        Search::Content if trim => Vec::new(),
        Search::Content if lines.len() == 1 => vec![Aspect::Part(lines.concat(), present)],
        Search::Content => vec![Aspect::Entry(lines.join("\n"), content)],
        Search::Markers => vec![Aspect::Entry(lines[0].clone(), content)],
        Search::Pattern(pattern) => vec![Aspect::Matches(pattern, content)],
        Search::Rewrite(pattern, _) => vec![Aspect::Entry(pattern.as_str().to_owned(), content)],
    }
}

fn flapping_cause(_: &Fields) -> Option<&'static str> {
    Some(OTHER_WRITER)
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let path = reader.path_or_name("file", id.name());
    let wanted = fields::read(&mut reader);
    reader.validate();
    let is_private = wanted.present && crate::kind::private::is_marked(fields);
    reader.done(Arc::new(Line { path, wanted, is_private }) as Arc<dyn Resource>)
}

#[derive(Debug)]
struct Line {
    path: PathBuf,
    wanted: Wanted,
    is_private: bool,
}

/// The blocks that the resources of the graph keep in each file.
#[derive(Default)]
struct BlocksByFile(Mutex<HashMap<PathBuf, Arc<[Wanted]>>>);

impl Line {
    fn blocks_in_file(&self, cx: &Context) -> Arc<[Wanted]> {
        let search_graph = || {
            let mut blocks = Vec::new();
            cx.in_graph.graph.each_path(&mut |path, id, fields| {
                if id.kind() == KIND.name && fields.contains_key("marker") && path == self.path {
                    blocks.push(fields::read(&mut Reader::new(fields)));
                }
            });
            blocks.retain(|block| matches!(block.search, Search::Markers));
            blocks.into()
        };
        let known = cx.cache.get::<BlocksByFile>();
        let mut known = known.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.entry(self.path.clone()).or_insert_with(search_graph).clone()
    }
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

    fn relations(&self) -> Option<crate::kind::Relations> {
        super::pkg::keys::relations_of_edit(self.partly_managed_file()?, || {
            self.wanted.lines.join("\n")
        })
    }

    fn edit_group(&self) -> Option<String> {
        Some(self.path.to_string_lossy().into_owned())
    }

    fn partly_managed_file(&self) -> Option<&Path> {
        self.wanted.present.then_some(&*self.path)
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let (path, is_private) = (self.path.clone(), self.is_private);
        let mut wanted = self.wanted.clone();
        if wanted.has_pattern() {
            wanted.blocks_in_file = self.blocks_in_file(cx);
        }
        edit::run(cx, move |cx| {
            let placing = Placing::new(&wanted, &path, cx);
            let plan = |old: &[u8]| placing.plan(old).map_err(|refusal| refusal.to_string());
            edit::content_part(&path, is_private, cx, plan, |notes, old, new| {
                placing.note(notes, old, new)
            })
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
            let fields = Fields::from([("content", Value::Str("a b".to_owned()))]);
            let wanted = Wanted { present, trim, ..fields::read(&mut Reader::new(&fields)) };
            let new =
                wanted.plan(old.unwrap_or_default().as_bytes()).unwrap().map(|edit| edit.content);
            assert_eq!(new.as_deref(), expected.map(str::as_bytes), "{present} {trim} {old:?}");
            if let Some(new) = new {
                assert_eq!(wanted.plan(&new), Ok(None), "the second run changes nothing");
            }
        }
    }

    #[test]
    fn every_mistake_is_reported() {
        for (name, fields, wrong) in [
            ("rel", &[][..], &["file", "content"][..]),
            ("/f", &[("content", "a\rb"), ("state", "gone")], &["state", "content"]),
            ("/f", &[("file", "rel"), ("content", "")], &["file"]),
            ("/f", &[("content", "a\nb"), ("regexp", "a")], &["content"]),
            ("/f", &[("content", "a"), ("regexp", "(?!a)")], &["regexp"]),
            ("/f", &[("content", "a"), ("marker", "# mine")], &["marker"]),
            ("/f", &[("content", "END"), ("marker", "{mark}")], &["content"]),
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
