//! The files of a local node, which are stored below its folder.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use super::{Local, Node};
use crate::engine::{Answer, EngineError, FileEntry};
use crate::project::{CONFIGURATION, EMPTY_GRAPH, GRAPH, STATE, from_root};

impl Local {
    /// Writes files below a folder of a node. Each file is replaced atomically.
    pub fn upload(&self, id: &str, folder: &str, entries: &[FileEntry]) -> Answer<()> {
        let node = self.node(id);
        let own_tmp = node.own_tmp()?;
        for entry in entries {
            let path = node.below(&format!("{folder}/{}", entry.path))?;
            let mode = Permissions::from_mode(entry.mode);
            if entry.path.ends_with('/') {
                fs::create_dir_all(&path)?;
                fs::set_permissions(&path, mode)?;
                continue;
            }
            let parent = path.parent().unwrap_or(Path::new("/"));
            fs::create_dir_all(parent)?;
            let mut file = tempfile::NamedTempFile::new_in(parent)?;
            match str::from_utf8(&entry.bytes) {
                Ok(text) => file.write_all(own_tmp.redirect(text).as_bytes())?,
                Err(_) => file.write_all(&entry.bytes)?,
            }
            fs::set_permissions(file.path(), mode)?;
            file.persist(&path).map_err(|failure| failure.error)?;
        }
        Ok(())
    }

    /// A file or folder of a node as a tar archive. The paths in the archive start with the last
    /// part of `path`.
    pub(crate) fn download(&self, id: &str, path: &str) -> Answer<Vec<u8>> {
        let node = self.node(id);
        node.made()?;
        let full = node.below(path)?;
        let name = full.file_name().map(PathBuf::from).unwrap_or_else(|| PathBuf::from("fs"));
        let mut builder = tar::Builder::new(Vec::new());
        builder.follow_symlinks(false);
        match fs::metadata(&full)?.is_dir() {
            true => builder.append_dir_all(name, full)?,
            false => builder.append_path_with_name(full, name)?,
        }
        Ok(builder.into_inner()?)
    }
}

impl Node {
    /// Creates the folders and the empty graph file that a container would get from its image.
    pub(super) fn furnish(&self) -> Answer<()> {
        let (configuration, state) = (from_root(CONFIGURATION), from_root(STATE));
        for (folder, mode) in [(configuration, 0o755), (state, 0o700), ("tmp", 0o755)] {
            let path = self.disk().join(folder);
            fs::create_dir_all(&path)?;
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        let (path, text) = (from_root(GRAPH), EMPTY_GRAPH);
        Ok(fs::write(self.disk().join(path), text)?)
    }

    /// Replaces one of the node's folders with a link to a folder outside the node. The content is
    /// then kept when the node is removed.
    pub(super) fn keep(&self, place: &Path, folder: &str) -> Answer<()> {
        fs::create_dir_all(place)?;
        fs::set_permissions(place, Permissions::from_mode(0o700))?;
        let inside = self.below(folder)?;
        fs::remove_dir(&inside)?;
        Ok(std::os::unix::fs::symlink(place, inside)?)
    }

    /// Converts a path inside the node to a path on this machine. The result is the node's folder
    /// followed by `path`. The node's agent prints paths that already start with the node's folder.
    /// Those paths are returned unchanged.
    fn below(&self, path: &str) -> Answer<PathBuf> {
        let disk = self.disk();
        let inside = Path::new(path).strip_prefix(&disk).unwrap_or(Path::new(path));
        let mut full = disk;
        for part in inside.components() {
            match part {
                Component::Normal(name) => full.push(name),
                Component::RootDir | Component::CurDir => {}
                Component::ParentDir | Component::Prefix(_) => {
                    return Err(EngineError::other(format!(
                        "{path} leads outside the directory of the node"
                    )));
                }
            }
        }
        Ok(full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_of_the_node_stays_below_its_folder() {
        let node = Node { folder: "/r/nodes/n".into(), root: "/r".into() };
        for (path, wanted) in [
            ("/srv/x", Some("/r/nodes/n/fs/srv/x")),
            ("//etc/./x", Some("/r/nodes/n/fs/etc/x")),
            ("/r/nodes/n/fs/var/x", Some("/r/nodes/n/fs/var/x")),
            ("/../x", None),
            ("/srv/../../x", None),
        ] {
            assert_eq!(node.below(path).ok(), wanted.map(PathBuf::from), "{path}");
        }
    }
}
