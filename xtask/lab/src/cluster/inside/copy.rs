//! `cluster cp`: copies files to, from and between nodes.

use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use super::command;
use crate::cluster::plan::{labels, names};
use crate::cluster::{find, harmless};
use crate::engine::{Container, Engine, FileEntry, State, Trouble, quoted};
use crate::paths::Exit;

/// Folders that already exist in the image. A copy must not change their modes.
const THERE: [&str; 10] =
    ["bin", "etc", "etc/quorate", "root", "run", "tmp", "usr", "usr/bin", "var", "var/lib"];

/// The source or the target of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum End {
    /// A path on this machine.
    Here(PathBuf),
    /// A node, a list such as `h1,h2`, or `all`; and a path there.
    There(String, String),
}

/// Parses `PATH` or `H:PATH`. If a local path looks like a node's path, the user must put `./` in
/// front, as in `./h1:x`.
pub(crate) fn end(text: &str) -> End {
    match text.split_once(':') {
        Some((node, path))
            if node.split(',').all(|one| names::number(one).is_some()) || node == "all" =>
        {
            End::There(node.to_owned(), path.to_owned())
        }
        _ => End::Here(PathBuf::from(text)),
    }
}

/// Whether a copy to `target` can change a file in this folder of a node.
pub(crate) fn may_write_below(target: &str, folder: &str) -> bool {
    let End::There(_, path) = end(target) else { return false };
    Path::new(&path).starts_with(folder) || Path::new(folder).starts_with(&path)
}

/// `cluster cp`: copies the path `from` to the path `to`.
pub(crate) async fn copy(
    engine: &Engine,
    cluster: &str,
    from: &str,
    to: &str,
) -> anyhow::Result<Vec<String>> {
    match (end(from), end(to)) {
        (End::There(nodes, _), _) if nodes.contains(',') || nodes == names::ALL => {
            let text = format!("cannot copy from {nodes} at once; name one node as the source");
            Err(Exit::error(Exit::USAGE, text))
        }
        (End::Here(from), End::There(node, to)) => {
            let targets = to_nodes(engine, cluster, &from, (&node, &to)).await?;
            Ok(targets.iter().map(|target| format!("{} to {target}", from.display())).collect())
        }
        (End::There(node, from), End::Here(to)) => {
            from_node(engine, cluster, (&node, &from), &to).await?;
            Ok(vec![format!("{node}:{from} to {}", to.display())])
        }
        (End::There(source, from), End::There(node, to)) => {
            // Make the directory readable only by this user, because the copied file may be a join
            // token.
            let private = std::fs::Permissions::from_mode(0o700);
            let folder = tempfile::Builder::new().permissions(private).tempdir()?;
            let name = Path::new(&from).file_name().unwrap_or("copy".as_ref());
            let between = folder.path().join(name);
            from_node(engine, cluster, (&source, &from), &between).await?;
            let targets = to_nodes(engine, cluster, &between, (&node, &to)).await?;
            Ok(targets.iter().map(|target| format!("{source}:{from} to {target}")).collect())
        }
        (End::Here(_), End::Here(_)) => Err(Exit::error(
            2,
            "at least one of the two paths must be in a node: cp SRC H:DST, or cp H:SRC DST",
        )),
    }
}

/// Copies a local path to some nodes, or to every node if `node` is "all". Returns each target in
/// a form such as `h1:/srv/site`.
async fn to_nodes(
    engine: &Engine,
    cluster: &str,
    from: &Path,
    (node, to): (&str, &str),
) -> anyhow::Result<Vec<String>> {
    let mut targets = Vec::new();
    for (node, container) in find::nodes(engine, cluster, &[node.to_owned()]).await? {
        let to = into_folder(engine, &container, from, to).await?;
        for (path, bytes, mode) in read(from, &to)? {
            put(engine, &container, &path, &bytes, mode).await?;
        }
        targets.push(format!("{node}:{to}"));
    }
    Ok(targets)
}

/// Copies a file or folder from a node to this machine.
async fn from_node(
    engine: &Engine,
    cluster: &str,
    (node, from): (&str, &str),
    to: &Path,
) -> anyhow::Result<()> {
    for (node, container) in find::nodes(engine, cluster, &[node.to_owned()]).await? {
        // For these paths, the engine would send its own files, which a Debian node has unmounted.
        let is_own = ["/etc/hosts", "/etc/hostname"].contains(&from)
            && container.labels.contains_key(labels::OS);
        let mut source = from.to_owned();
        if is_own && container.state == State::Running {
            source = format!("/var/cache/node{from}");
            in_node(engine, &container.id, &format!("install -D -m 644 {from} {source}")).await?;
        }
        fetch(engine, &node, &container.id, &source, to).await?;
    }
    Ok(())
}

/// Returns the target path of a copy. If `from` is a file and `to` is a folder in a running node,
/// the file's name is appended to `to`.
async fn into_folder(
    engine: &Engine,
    node: &Container,
    from: &Path,
    to: &str,
) -> anyhow::Result<String> {
    if !from.is_file() || to.ends_with('/') || node.state != State::Running {
        return Ok(to.to_owned());
    }
    let folder =
        command::shell(engine, &node.id, &format!("[ -d {} ]", quoted(to)), engine.step_limit())
            .await?;
    let own = from.file_name().unwrap_or_default().to_string_lossy();
    Ok(if folder.exit == 0 { format!("{to}/{own}") } else { to.to_owned() })
}

type File = (String, Vec<u8>, u32);

/// Reads the local file or folder `from`, and returns each file with its destination path in the
/// node. If `to` ends in `/`, the name of `from` is appended: copying `a/site` to `/srv/` gives
/// `/srv/site`.
fn read(from: &Path, to: &str) -> anyhow::Result<Vec<File>> {
    let missing = |e: std::io::Error, path: &Path| {
        Exit::error(Exit::FAILED, format!("{}: {e}", path.display()))
    };
    let own = from.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let target = if to.ends_with('/') { format!("{to}{own}") } else { to.to_owned() };
    let mut files = Vec::new();
    // Each entry holds a source path, its target path, and the device and inode numbers of the
    // directories above the source. These numbers are used to detect loops of symbolic links.
    let mut pending = vec![(from.to_owned(), target, Vec::new())];
    while let Some((path, target, mut parents)) = pending.pop() {
        let data = std::fs::metadata(&path).map_err(|e| missing(e, &path))?;
        if data.is_dir() {
            let id = (data.dev(), data.ino());
            if parents.contains(&id) {
                let message = format!(
                    "{} leads back to a directory that contains it; remove this symbolic link",
                    path.display()
                );
                return Err(Exit::error(Exit::FAILED, message));
            }
            parents.push(id);
            for entry in std::fs::read_dir(&path).map_err(|e| missing(e, &path))? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                pending.push((entry.path(), format!("{target}/{name}"), parents.clone()));
            }
        } else {
            let bytes = std::fs::read(&path).map_err(|e| missing(e, &path))?;
            files.push((target, bytes, data.permissions().mode() & 0o7777));
        }
    }
    files.sort();
    Ok(files)
}

/// Writes a file in a node. The file is written under a temporary name and then renamed. Programs
/// in the node therefore see either the old or the new content, never a partial file. In a stopped
/// node, the file is written directly: renaming is not possible there, and no program can be
/// reading the file.
pub(crate) async fn put(
    engine: &Engine,
    node: &Container,
    path: &str,
    bytes: &[u8],
    mode: u32,
) -> anyhow::Result<()> {
    let Some((folder, name)) =
        path.strip_prefix('/').map(|_| path.rsplit_once('/').unwrap_or(("", path)))
    else {
        return Err(Exit::error(
            2,
            format!("{path} is not an absolute path; paths in a node start with /"),
        ));
    };
    let folder = if folder.is_empty() { "/" } else { folder };
    if name.is_empty() {
        return Err(Exit::error(2, format!("{path} is a directory; add the name of the file")));
    }
    harmless::check_copy(engine, path, bytes)?;
    // Skip the temporary file in two cases. A stopped node cannot run `mv` to rename the file. And
    // if the nodes are local processes instead of containers, `upload` is already atomic.
    if node.state != State::Running || engine.is_local() {
        let entries = entries(path, bytes, mode);
        return Ok(engine.upload(&node.id, "/", &entries).await?);
    }
    let waiting = format!(".{name}.quorate-cp");
    let entry = [FileEntry { path: waiting.clone(), bytes: bytes.to_vec(), mode }];
    match engine.upload(&node.id, folder, &entry).await {
        Err(failure) if failure.trouble == Trouble::Missing => {
            in_node(engine, &node.id, &format!("mkdir -p {}", quoted(folder))).await?;
            engine.upload(&node.id, folder, &entry).await?;
        }
        other => other?,
    }
    let from = quoted(&format!("{}/{waiting}", folder.trim_end_matches('/')));
    in_node(engine, &node.id, &format!("mv -f {from} {}", quoted(path))).await
}

async fn in_node(engine: &Engine, id: &str, command: &str) -> anyhow::Result<()> {
    let output = command::in_open_shell(engine, id, command, engine.step_limit()).await?;
    match output.exit {
        0 => Ok(()),
        _ => Err(Exit::error(Exit::FAILED, output.lines.join("; "))),
    }
}

/// The archive entries for copying a file into a stopped node: the file, and any parent folders
/// that the image lacks.
pub(crate) fn entries(path: &str, bytes: &[u8], mode: u32) -> Vec<FileEntry> {
    let path = path.trim_start_matches('/');
    let folders = path.match_indices('/').map(|(at, _)| &path[..at]);
    let new = folders.filter(|folder| !THERE.contains(folder));
    let mut entries: Vec<FileEntry> = new
        .map(|folder| FileEntry { path: format!("{folder}/"), bytes: vec![], mode: 0o755 })
        .collect();
    entries.push(FileEntry { path: path.to_owned(), bytes: bytes.to_vec(), mode });
    entries
}

/// Copies a file or a folder from a node to this machine. Links inside the folder are skipped.
///
/// # Errors
/// The path does not exist, is neither a file nor a folder, or cannot be written on this machine.
pub(crate) async fn fetch(
    engine: &Engine,
    node: &str,
    id: &str,
    from: &str,
    to: &Path,
) -> anyhow::Result<()> {
    let archive = engine.download(id, from).await.map_err(|failure| match failure.trouble {
        Trouble::Missing => {
            let text = format!("there is no {from} in {node}");
            Exit::error(Exit::FAILED, text)
        }
        _ => failure.into(),
    })?;
    let own = from.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let target = if to.is_dir() { to.join(own) } else { to.to_owned() };
    let mut archive = tar::Archive::new(archive.as_slice());
    let mut written = false;
    for entry in archive.entries()? {
        let mut entry = entry?;
        let place = place(&target, &entry.path()?).ok_or_else(|| {
            let text = format!("{node} sent a path outside {}; copy stopped", target.display());
            Exit::error(Exit::FAILED, text)
        })?;
        let kind = entry.header().entry_type();
        written |= matches!(kind, tar::EntryType::Directory | tar::EntryType::Regular);
        match kind {
            tar::EntryType::Directory => std::fs::create_dir_all(&place)?,
            tar::EntryType::Regular => {
                // A new file gets the permissions of its source, so that a secret stays private.
                let mode = (entry.header().mode()? & 0o777) | 0o600;
                let mut options = std::fs::File::options();
                options.write(true).create(true).truncate(true).mode(mode);
                std::io::copy(&mut entry, &mut options.open(&place)?)?;
            }
            _ => {}
        }
    }
    if !written {
        let text = format!(
            "{from} in {node} is neither a file nor a directory; if it is a symbolic link, copy \
             its target instead"
        );
        return Err(Exit::error(Exit::FAILED, text));
    }
    Ok(())
}

/// The local path to which an archive entry is extracted. `target` replaces the first component of
/// the entry's path. `None` if the result would be outside `target`.
fn place(target: &Path, entry: &Path) -> Option<PathBuf> {
    let mut place = target.to_owned();
    for part in entry.components().skip(1) {
        match part {
            Component::Normal(name) => place.push(name),
            Component::CurDir => {}
            _ => return None,
        }
    }
    Some(place)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_path_with_a_node_name_is_in_that_node() {
        let there = |node: &str, path: &str| End::There(node.to_owned(), path.to_owned());
        for (text, wanted) in [
            ("h1:/etc/x", there("h1", "/etc/x")),
            ("all:/etc/x", there("all", "/etc/x")),
            ("h1,h2:/etc/x", there("h1,h2", "/etc/x")),
            ("h1,b:x", End::Here("h1,b:x".into())),
            ("./h1:x", End::Here("./h1:x".into())),
            ("x.yaml", End::Here("x.yaml".into())),
            ("c:/x", End::Here("c:/x".into())),
        ] {
            assert_eq!(end(text), wanted, "{text}");
        }
    }

    #[test]
    fn link_to_a_parent_directory_is_rejected_by_name() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        std::fs::create_dir(at("a")).unwrap();
        std::fs::write(at("a/file"), "x").unwrap();
        std::os::unix::fs::symlink("a", at("b")).unwrap();
        let targets: Vec<_> = read(root.path(), "/t").unwrap().into_iter().map(|f| f.0).collect();
        assert_eq!(targets, ["/t/a/file", "/t/b/file"], "two paths to one directory are no loop");

        std::os::unix::fs::symlink(".", at("a/again")).unwrap();
        let error = read(&at("a"), "/t").unwrap_err().to_string();
        let wanted = format!("{} leads back to a directory that contains", at("a/again").display());
        assert!(error.starts_with(&wanted), "{error}");
    }

    #[test]
    fn folders_of_the_image_keep_their_modes() {
        let paths = |path: &str| -> Vec<String> {
            entries(path, b"", 0o644).into_iter().map(|entry| entry.path).collect()
        };
        assert_eq!(paths("/etc/quorate/site.yaml"), ["etc/quorate/site.yaml"]);
        assert_eq!(paths("/tmp/x"), ["tmp/x"]);
        assert_eq!(paths("/srv/a/b"), ["srv/", "srv/a/", "srv/a/b"]);
    }

    #[test]
    fn copy_writes_only_below_its_target() {
        let place = |target: &str, entry: &str| place(Path::new(target), Path::new(entry));
        assert_eq!(place("../x.db", "demo.db"), Some("../x.db".into()));
        assert_eq!(place("../there", "etc/quorate/a"), Some("../there/quorate/a".into()));
        assert_eq!(place("there", "./a"), Some("there/a".into()));
        assert_eq!(place("there", "etc/../../a"), None);
    }

    #[test]
    fn quotes_in_file_names_are_kept() {
        assert_eq!(quoted("a'b c"), "'a'\\''b c'");
    }
}
