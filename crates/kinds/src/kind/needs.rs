//! Finds out whether a declared service or an installed package still needs what is leaving.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use crate::ledger::{Entry, Ledger};
use quorate_base::ident::ResourceId;
use quorate_machine::small_file;

/// Where systemd looks for the file of a unit. The first one wins.
const UNIT_DIRECTORIES: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// What goes and what stays. All undos of one plan share it.
#[derive(Default)]
pub struct Needs {
    /// The objects that the agent has created, and that are undone at the same time.
    pub(crate) leaving: BTreeSet<String>,
    /// The units that must be able to run, each after its resource.
    services: Vec<(ResourceId, String)>,
    /// The entries of package sources and versions that are undone at the same time. Each of them
    /// may only work together with the others.
    pub of_packaging: Vec<Entry>,
    /// For each path, the resources whose content or edits are undone at the same time.
    pub emptied: BTreeMap<String, BTreeSet<String>>,
    /// The keywords of sshd that the site goes on setting, in lower case.
    pub ssh_keywords: BTreeSet<String>,
    /// Where an undo notes what a later rollback needs.
    pub ledger: Option<Arc<Ledger>>,
    /// The files that these units name, each with the resource.
    used: OnceLock<BTreeMap<String, ResourceId>>,
    /// The leaving files that belong to a package, each with that package.
    pub(crate) packaged: OnceLock<BTreeMap<String, String>>,
}

impl Needs {
    pub fn new(leaving: BTreeSet<String>, services: Vec<(ResourceId, String)>) -> Needs {
        Needs { leaving, services, ..Needs::default() }
    }

    /// The same undos, on a host whose services need nothing.
    pub(crate) fn without_services(&self) -> Needs {
        Needs {
            of_packaging: self.of_packaging.clone(),
            ledger: self.ledger.clone(),
            emptied: self.emptied.clone(),
            ..Needs::new(self.leaving.clone(), Vec::new())
        }
    }

    pub(crate) fn is_leaving(&self, object: &str) -> bool {
        self.leaving.contains(object)
    }

    pub(crate) fn is_emptied_by(&self, path: &str, resource: &str) -> bool {
        self.emptied.get(path).is_some_and(|resources| resources.contains(resource))
    }

    /// The names of the declared units.
    pub(crate) fn units(&self) -> impl Iterator<Item = &str> {
        self.services.iter().map(|(_, unit)| unit.as_str())
    }

    /// The service that cannot start without this file. This blocks.
    pub(crate) fn user_of_file(&self, path: &str) -> Option<&ResourceId> {
        self.used.get_or_init(|| self.read_units()).get(path)
    }

    pub(crate) fn read_units(&self) -> BTreeMap<String, ResourceId> {
        let mut all = BTreeMap::new();
        for (resource, unit) in &self.services {
            all.extend(files_of(unit).into_iter().map(|path| (path, resource.clone())));
        }
        all
    }
}

/// The files without which a unit cannot start.
fn files_of(unit: &str) -> Vec<String> {
    let (stem, suffix) = unit.rsplit_once('.').unwrap_or((unit, ""));
    let template = stem.split_once('@').map(|(program, _)| format!("{program}@.{suffix}"));
    let mut found = Vec::new();
    for name in [unit].into_iter().chain(template.as_deref()) {
        let paths = UNIT_DIRECTORIES.iter().map(|directory| format!("{directory}/{name}"));
        found.extend(paths.filter(|path| Path::new(path).exists()));
    }
    // The last file stays when the ones that override it go.
    let Some(last) = found.pop() else { return vec![format!("/etc/init.d/{stem}")] };
    let text = small_file::read(Path::new(found.first().unwrap_or(&last)));
    let mut files = named_files(&String::from_utf8_lossy(&text));
    files.push(last);
    files
}

/// The absolute paths that a unit needs for its start. A `-` makes a line optional.
fn named_files(unit: &str) -> Vec<String> {
    const KEYS: [&str; 4] = ["ExecStart", "ExecStartPre", "EnvironmentFile", "WorkingDirectory"];
    let mut files = Vec::new();
    for line in unit.replace("\\\n", " ").lines() {
        let Some((key, value)) = line.split_once('=') else { continue };
        let value = value.trim().trim_start_matches(['@', '+', '!', ':']);
        if KEYS.contains(&key.trim()) && !value.starts_with('-') {
            let words = value.split([' ', '\t', '=', '"', '\'', ';']);
            let paths = words.filter(|word| word.starts_with('/'));
            files.extend(paths.map(|path| path.trim_end_matches('/').to_owned()));
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_needs_its_programs_but_no_optional_file() {
        let unit = "[Service]\nEnvironmentFile=-/etc/default/a\nEnvironmentFile = /etc/a.env\r\n\
                    ExecStartPre=-/bin/maybe\nExecStart=+/usr/bin/a \\\n --config=\"/etc/a.conf\"\n\
                    #ExecStart=/bin/old\nWorkingDirectory=/srv/a/\nPIDFile=/run/a.pid";
        assert_eq!(named_files(unit), ["/etc/a.env", "/usr/bin/a", "/etc/a.conf", "/srv/a"]);
    }
}
