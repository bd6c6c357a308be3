//! The graph files and deploys of the simulation.
//!
//! Each export contains a mark with its name and version, such as `=h1-entry:3=`. The rules gather
//! all entries in `/list`, copy the files of other hosts to `/in/`, and guard `/pool` with `min`.
//! The last two select by a label and a group. The editions rename the rules and the export for
//! `/pool`, and edit the group.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_agent::graph_file::read::{FileRefused, ParsedFile};
use quorate_agent::graph_file::site::{LoadedSite, Secrets};
use quorate_exchange::deploys::{DeployedFiles, Directory, RunningDeploy, SourceFile};
use quorate_site::expand::{Roles, Source};

use super::services::SERVICES;

pub(crate) const POOL_MIN: usize = 2;
/// Stands for the name of the host in a deploy.
const HOST_OF_SITE: &str = "{{ me.host }}";

const METAS: [&str; 5] = [
    "{retry: -1, delay: 100}",
    "{retry: -1, limit: 5, burst: 2}",
    "{retry: -1, poll: 30}",
    "{retry: -1, sema: [disk]}",
    "{retry: -1, timeout: 1500, rewatch: true}",
];

const RULES: &str = "collect:
- rule: files-$SUFFIX
  kind: file
  where: {$SELECTION}
  into: /in/
  self: exclude
  gone: remove
  allow: [remove]
  notify: ['exec[/in/]']
- rule: pool-$SUFFIX
  kind: value
  where: {name: $POOL, $SELECTION}
  notify: ['exec[/pool]']
  expect: {min: 2}
  within: /
  gather: {kind: file, name: /pool, content: '{% for e in exports %}{{ e.fields.any }}{% endfor %}'}
- rule: list-$SUFFIX
  kind: value
  where: {name: entry}
  notify: ['exec[/list]']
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

    pub(crate) fn rule_name(self, rule: &str) -> String {
        format!("{rule}-{}", self.number / 2)
    }

    /// The name of the export that `/pool` gathers.
    pub(crate) fn pool(self) -> &'static str {
        if self.number % 4 < 2 { "pool" } else { "newpool" }
    }

    /// The host that the group leaves out.
    pub(crate) fn outsider(self) -> Option<String> {
        match self.number % 5 {
            3 => Some("h1".to_owned()),
            4 => Some("h2".to_owned()),
            _ => None,
        }
    }

    /// A plain file has no groups, so it names the members in each rule.
    fn rules(self, is_site: bool) -> String {
        let mut members = vec!["h0", "h1", "h2"];
        members.retain(|host| self.outsider().as_deref() != Some(host));
        let hosts =
            if is_site { "host_groups: web".to_owned() } else { format!("host: {members:?}") };
        let rules = RULES
            .replace("-$SUFFIX", &self.rule_name(""))
            .replace("$POOL", self.pool())
            .replace("$SELECTION", &format!("{hosts}, host_labels: {{zone: blue}}"));
        if is_site { format!("groups: {{web: {members:?}}}\n{rules}") } else { rules }
    }

    /// The names of the exports, without their host.
    pub(crate) fn exports(self, collects: bool) -> Vec<&'static str> {
        match self.number % 3 {
            // All changes of such a host are in one list, so they take the fast path for edits.
            _ if !collects => vec!["entry"],
            0 => vec!["entry", "one"],
            1 => vec!["entry", self.pool(), "one"],
            _ => vec!["entry", self.pool(), "two"],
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
            match name {
                "entry" => values.push(format!("name: entry, any: {mark}, export: true")),
                "pool" | "newpool" => values.push(format!("name: '@@{name}', any: {mark}")),
                _ => files.push(format!("name: '@@/out/{host}-{name}', content: {mark}")),
            }
        }

        let list = |items: Vec<String>| format!("  - {{{}}}\n", items.join("}\n  - {"));
        let mut text = "graph: g\n".to_owned();
        if collects && self.flaw != Flaw::Duplicate {
            text += &self.rules(host == HOST_OF_SITE);
        }
        text += "resources:\n";
        if collects {
            let services = SERVICES.map(|it| format!("name: {it}, cmd: reload, refreshonly: true"));
            text += &format!("  exec:\n{}", list(services.into()));
        }
        format!("{text}  file:\n{}  value:\n{}", list(files), list(values))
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
        let text = format!("language: 3\n{}", self.text(HOST_OF_SITE, true));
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
