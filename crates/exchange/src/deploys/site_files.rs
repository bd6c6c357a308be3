//! Gives a site the files of its deploy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use super::contents::Gap;
use super::directory::parents;
use super::sealed::Sealed;
use super::{Directory, Input};
use quorate_site::expand::{Files, Secret, SourceFlaw, is_site};

/// Makes an input available, and returns its absolute path without a slash at the end. The second
/// argument is the input's path in the deploy.
type Place = Box<dyn Fn(&Input<'_>, &str) -> Result<String, String> + Send + Sync>;

/// The files of a deploy, as a site reads them.
pub struct DeployedFiles {
    directory: Directory,
    roles: Vec<String>,
    place: Place,
    /// The places of the inputs that are encrypted.
    vaults: Mutex<BTreeMap<String, SourceFlaw>>,
    /// The inputs that are already placed. Many hosts and items use the same input.
    placed: Mutex<BTreeMap<String, String>>,
}

impl DeployedFiles {
    /// `place` is called once for each input that a resource names.
    pub fn new(directory: Directory, place: Place) -> Self {
        let role = |path: &str| Some(path.strip_prefix("roles/")?.split_once('/')?.0.to_owned());
        let roles: BTreeSet<String> = directory.paths().filter_map(role).collect();
        let (vaults, placed) = Default::default();
        DeployedFiles { roles: Vec::from_iter(roles), directory, place, vaults, placed }
    }
}

fn missing(path: &str) -> String {
    format!("{path} is not in the directory to deploy")
}

impl Files for DeployedFiles {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        self.directory.read(path).map(<[u8]>::to_vec).ok_or_else(|| missing(path))
    }

    fn roles(&self) -> Vec<String> {
        self.roles.clone()
    }

    fn names_in(&self, directory: &str) -> Vec<String> {
        let below = self.directory.paths().filter_map(|path| path.strip_prefix(directory));
        let names: BTreeSet<&str> = below.filter_map(|path| path.split('/').next()).collect();
        names.into_iter().map(str::to_owned).collect()
    }

    fn outline_of(&self, secret: &Secret) -> Option<serde_json::Value> {
        Sealed::of(&self.directory).outline(secret).cloned()
    }

    fn locate(&self, path: &str) -> Result<String, String> {
        let mut placed = self.placed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(place) = placed.get(path) {
            return Ok(place.clone());
        }
        let input = self.directory.input(path).ok_or_else(|| missing(path))?;
        let place = (self.place)(&input, path)? + if path.ends_with('/') { "/" } else { "" };
        placed.insert(path.to_owned(), place.clone());
        if let Some(flaw @ SourceFlaw::Encrypted(_)) =
            self.directory.read(path).and_then(Gap::flaw_of)
        {
            self.vaults.lock().unwrap_or_else(PoisonError::into_inner).insert(place.clone(), flaw);
        }
        Ok(place)
    }

    fn flaw_of(&self, place: &str) -> Option<SourceFlaw> {
        self.vaults.lock().unwrap_or_else(PoisonError::into_inner).get(place).cloned()
    }
}

impl Directory {
    /// The name and the text of a graph file, if it is a site.
    pub fn site<'n>(&self, name: &'n str) -> Option<(&'n str, String)> {
        let text = quorate_base::text::decode(self.read(name)?).ok()?;
        is_site(&text).then(|| (name, text.into_owned()))
    }

    /// The addresses of all files and directories. A site can name any of them later, when a label
    /// or a fact changes.
    pub fn addresses(&self) -> BTreeSet<String> {
        let folders: BTreeSet<&str> = self.paths().flat_map(parents).chain(["."]).collect();
        self.paths().chain(folders).filter_map(|path| Some(self.input(path)?.address)).collect()
    }
}
