//! Finds the packages that own the files which an undo would remove.

use super::undo::owners;
use crate::kind::Needs;
use quorate_base::ident::ResourceId;

impl Needs {
    /// The installed package that owns this leaving file. This blocks.
    pub(crate) fn package_of_file(&self, path: &str) -> Option<&str> {
        let find_owners = || owners(self.leaving.iter().map(String::as_str));
        self.packaged.get_or_init(find_owners).get(path).map(String::as_str)
    }

    /// A service that cannot start without one of these packages. This blocks.
    pub(crate) fn user_of_packages(&self, packages: &[&str]) -> Option<ResourceId> {
        let mut used = self.read_units();
        let owners = owners(used.keys().map(String::as_str));
        let (path, _) = owners.iter().find(|(_, owner)| packages.contains(&owner.as_str()))?;
        used.remove(path)
    }
}
