//! The sites of the seeded cuts, and the files that each must leave.

use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The content of each file below the managed directory.
pub(super) type Files = BTreeMap<String, String>;

/// More files than are synced one by one.
const MANY: usize = 40;
pub(super) const IN_TREE: [&str; 3] = ["old", "new", "sub/new"];

/// What a site can manage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// A file whose changes refresh a command.
    Aliases,
    Judged,
    /// Two files that `validate` judges together.
    Set,
    Many,
    /// A new file in a new directory.
    Fresh,
    /// A line in an old file.
    Key,
    /// A line in a new file.
    Sudo,
    Tree,
}

pub(super) const PARTS: [Part; 8] = [
    Part::Aliases,
    Part::Judged,
    Part::Set,
    Part::Many,
    Part::Fresh,
    Part::Key,
    Part::Sudo,
    Part::Tree,
];

/// The version of each part that a site has.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan(pub(super) BTreeMap<Part, u64>);

impl Part {
    fn paths(self) -> Vec<String> {
        let one = |name: &str| vec![name.to_owned()];
        match self {
            Part::Aliases => one("aliases"),
            Part::Judged => one("judged"),
            Part::Set => vec!["set-a".to_owned(), "set-b".to_owned()],
            Part::Many => (0..MANY).map(|n| format!("many-{n}")).collect(),
            Part::Fresh => one("fresh/file"),
            Part::Key => one("keys"),
            Part::Sudo => one("sudo"),
            Part::Tree => IN_TREE.map(|name| format!("tree/{name}")).into(),
        }
    }
}

/// The files before the first site.
pub(super) fn originals() -> Files {
    let old = [Part::Aliases, Part::Judged, Part::Set, Part::Many, Part::Key];
    let paths = old.into_iter().flat_map(Part::paths).chain(["motd", "tree/old"].map(Into::into));
    paths.map(|path| (path.clone(), format!("original {path}\n"))).collect()
}

impl Plan {
    pub(super) fn files(&self) -> Files {
        let mut files = originals();
        for (part, version) in &self.0 {
            for path in part.paths() {
                let content = files.entry(path).or_default();
                if *part != Part::Key {
                    content.clear();
                }
                *content += &format!("v{version}\n");
            }
        }
        files
    }

    /// The site for the directory `to`. Its commands note their starts in `DIR/runs`.
    pub(super) fn text(&self, to: &str) -> String {
        let (mut files, mut lines) = (String::new(), String::new());
        for (part, version) in &self.0 {
            let more = match part {
                Part::Aliases => ", notify: 'exec[compile]'",
                Part::Judged => ", validate: test -s %s",
                Part::Set => ", validate: 'true'",
                Part::Fresh => ", parents: true",
                _ => "",
            };
            for path in part.paths() {
                let name = format!("{to}/{path}");
                match part {
                    Part::Key | Part::Sudo => {
                        write!(lines, "{{name: {path}, file: {name}, content: v{version}}}, ")
                    }
                    Part::Tree => Ok(()),
                    _ => write!(files, "{{name: {name}, content: \"v{version}\\n\"{more}}}, "),
                }
                .expect("text takes all");
            }
            if *part == Part::Tree {
                files += &format!("{{name: {to}/tree/, source: DIR/v{version}/, recurse: true}}, ");
            }
        }
        format!(
            "language: 3
graph: g
gone: remove
resources:
  password: [{{name: p, saved: true}}]
  file: [{files}{{name: {to}/motd, state: exists}},
    {{name: DIR/root/password, recv: {{content: {{kind: password, name: p, key: password}}}}}}]
  line: [{lines}]
  exec:
  - name: compile
    refreshonly: true
    shell: /bin/sh
    cmd: cat {to}/aliases >>DIR/runs; cat {to}/aliases >DIR/root/compiled
"
        )
    }
}
