//! The graph files and deploys of the simulation.
//!
//! Each export contains a mark with its name and version, such as `=h1-entry:3=`. The rules gather
//! all entries in `/list`, copy the files of other hosts to `/in/`, and guard `/pool` with `min`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate::agent::graph_file::read::{FileRefused, ParsedFile};
use quorate::agent::graph_file::site::{LoadedSite, Secrets};
use quorate::deploy::{DeployedFiles, Directory, RunningDeploy, SourceFile};
use quorate::expand::{Roles, Source};

pub(crate) const POOL_MIN: usize = 2;

const METAS: [&str; 5] = [
    "{retry: -1, delay: 100}",
    "{retry: -1, limit: 5, burst: 2}",
    "{retry: -1, poll: 30}",
    "{retry: -1, sema: [disk]}",
    "{retry: -1, timeout: 1500, rewatch: true}",
];

const RULES: &str = "collect:
- {rule: files, kind: file, into: /in/, self: exclude, gone: remove, allow: [remove]}
- rule: pool
  kind: value
  where: {name: pool}
  expect: {min: 2}
  within: /
  gather: {kind: file, name: /pool, content: '{% for e in exports %}{{ e.fields.any }}{% endfor %}'}
- rule: list
  kind: value
  where: {name: entry}
  within: /
  gather: {kind: file, name: /list, content: '{% for e in exports %}{{ e.fields.any }}{% endfor %}'}
";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flaw {
    None,
    Syntax,
    /// The file parses, but declares a resource twice on each host. It has no rules either.
    Duplicate,
    /// It declares a resource twice on a host with the role `b`.
    DuplicateForRole,
}

/// One version of a graph file, or one deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Edition {
    pub(crate) number: u64,
    pub(crate) flaw: Flaw,
}

impl Edition {
    pub(crate) const FIRST: Edition = Edition { number: 1, flaw: Flaw::None };

    pub(crate) fn suits(self, role: &str) -> bool {
        self.flaw == Flaw::None || (self.flaw == Flaw::DuplicateForRole && role != "b")
    }

    /// The names of the exports, without their host.
    pub(crate) fn exports(self, collects: bool) -> &'static [&'static str] {
        match self.number % 3 {
            // All changes of such a host are in one list, so they take the fast path for edits.
            _ if !collects => &["entry"],
            0 => &["entry", "one"],
            1 => &["entry", "pool", "one"],
            _ => &["entry", "pool", "two"],
        }
    }

    pub(crate) fn text(self, host: &str, collects: bool) -> String {
        let number = self.number;
        let meta = METAS[if collects { number as usize % METAS.len() } else { 0 }];
        let mut files = vec![format!("name: /in/, state: exists, meta: {meta}")];
        for role in ["a", "b"] {
            let hosts = format!("hosts: {{labels: {{role: {role}}}}}");
            files.push(format!("name: /role, content: {role}, {hosts}, meta: {meta}"));
        }
        match self.flaw {
            Flaw::None => {}
            Flaw::Syntax => files.push("name: [".to_owned()),
            Flaw::Duplicate => files.push("name: /in/, state: absent, hosts: ['h*']".to_owned()),
            Flaw::DuplicateForRole => {
                files.push("name: /role, content: c, hosts: {labels: {role: b}}".to_owned())
            }
        }

        let mut values = vec![format!("name: version, any: '{number}'")];
        for name in self.exports(collects) {
            let mark = format!("'={host}-{name}:{number}='");
            match *name {
                "entry" => values.push(format!("name: entry, any: {mark}, export: true")),
                "pool" => values.push(format!("name: '@@pool', any: {mark}")),
                _ => files.push(format!("name: '@@/out/{host}-{name}', content: {mark}")),
            }
        }

        let list = |items: Vec<String>| format!("  - {{{}}}\n", items.join("}\n  - {"));
        let rules = if collects && self.flaw != Flaw::Duplicate { RULES } else { "" };
        format!("graph: g\n{rules}resources:\n  file:\n{}  value:\n{}", list(files), list(values))
    }

    pub(crate) fn deploy(self) -> RunningDeploy {
        RunningDeploy { id: self.number, sha256: format!("digest {}", self.number) }
    }

    /// Reads the deploy. All seeds share the compiled sites.
    pub(crate) fn load(self) -> Result<ParsedFile, FileRefused> {
        thread_local! {
            static SITES: RefCell<BTreeMap<Edition, Option<Arc<Source>>>> = RefCell::default();
        }
        let source =
            SITES.with_borrow_mut(|all| all.entry(self).or_insert_with(|| self.compile()).clone());
        let source = source.ok_or_else(|| FileRefused::new("a syntax error".to_owned()))?;
        let site = LoadedSite::new(source, Secrets::Decrypted(Arc::default()), Vec::new());
        let mut file = ParsedFile::of_site(site);
        file.deploy = Some(self.deploy());
        Ok(file)
    }

    fn compile(self) -> Option<Arc<Source>> {
        let text = format!("language: 3\n{}", self.text("{{ me.host }}", true));
        let file =
            SourceFile { path: "site.yaml".into(), executable: false, bytes: text.clone().into() };
        let directory = Directory::new(vec![file]).expect("it has no invalid path");
        let files = DeployedFiles::new(directory, Box::new(|_, path| Ok(path.to_owned())));
        let reading = Source::read("site.yaml", text, Arc::new(files), Roles::Used);
        assert_eq!(reading.source.is_none(), self.flaw == Flaw::Syntax, "{:?}", reading.findings);
        reading.source.map(Arc::new)
    }
}

/// The version of each export that has its mark in `text`.
pub(crate) fn marks(text: &str) -> BTreeMap<&str, u64> {
    let pairs = text.split('=').filter_map(|mark| mark.split_once(':'));
    pairs.filter_map(|(name, version)| Some((name, version.parse().ok()?))).collect()
}
