//! The interface through which a site reads its directory.

use super::Secret;

/// The files of a site, and the directory at which relative paths start.
pub(super) type Folder<'a> = (&'a dyn Files, &'a str);

/// The directory of a site. All paths are normalised, and relative to that directory.
pub trait Files: Send + Sync {
    /// The content of a file.
    ///
    /// # Errors
    /// Says why the file cannot be read.
    fn read(&self, path: &str) -> Result<Vec<u8>, String>;

    /// The names of the directories in `roles/`.
    fn roles(&self) -> Vec<String>;

    /// The absolute path under which a resource finds an input file, such as its `source`.
    ///
    /// # Errors
    /// Says why the file is not available.
    fn locate(&self, path: &str) -> Result<String, String>;

    /// The sorted names in a directory, which is empty or ends in a slash.
    fn names_in(&self, _directory: &str) -> Vec<String> {
        Vec::new()
    }

    /// Why a host cannot use the file at a place from [`Files::locate`] as it is.
    fn flaw_of(&self, _place: &str) -> Option<SourceFlaw> {
        None
    }

    /// The keys of a secret that holds a map, if a deploy has stored them.
    fn outline_of(&self, _secret: &Secret) -> Option<serde_json::Value> {
        None
    }

    /// Whether [`Files::read`] and [`Files::locate`] are known to give all their answers again.
    fn are_unchanged(&self) -> bool {
        false
    }

    /// The places of the directories that [`Files::locate`] has found, if their content can change
    /// while the site stays the same.
    fn editable_directories(&self) -> Vec<String> {
        Vec::new()
    }

    /// The name of a file in messages.
    fn shown(&self, path: &str) -> String {
        path.to_owned()
    }
}

/// Why a file is not what it seems. Each text continues a sentence about the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceFlaw {
    /// It is a vault of Ansible.
    Encrypted(String),
    /// It only stands for its content. `--allow-incomplete` accepts that.
    Incomplete(String),
}
