//! Copies files into and out of a container as tar archives.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bollard::{Docker, query_parameters as query};
use futures_util::StreamExt;

use super::{Answer, Backend, Engine, EngineError, ExecRequest, without_time_limit};

/// The largest archive that goes through a shell. Linux limits one variable to 128 KiB.
const SHELL_ARCHIVE_BYTES_MAX: usize = 64 << 10;
/// The bits of a file's mode that do not say its type, in the engine's format.
const PERMISSION_BITS: u32 = 0o777;

/// A file or directory to put into a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileEntry {
    /// Path relative to the target folder, without a leading slash. The path of a directory ends
    /// with a slash.
    pub path: String,
    /// Content; empty for a directory.
    pub bytes: Vec<u8>,
    /// Permission bits.
    pub mode: u32,
}

impl Engine {
    /// Copies files into an existing folder of a container. This also works for a stopped
    /// container.
    pub async fn upload(&self, id: &str, folder: &str, entries: &[FileEntry]) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => without_time_limit(docker),
            Backend::Local(local) => return local.upload(id, folder, entries),
        };
        send(&docker, id, folder, archive(entries)).await
    }

    /// Like [`Engine::upload`], beside other commands in the container's open shell. The engine
    /// starts a process of its own for each upload, which takes ten times as long.
    pub(crate) async fn upload_in_open_shell(
        &self,
        id: &str,
        folder: &str,
        entries: &[FileEntry],
    ) -> Answer<()> {
        if let Ok(archive) = archive(entries)
            && archive.len() <= SHELL_ARCHIVE_BYTES_MAX
        {
            // Every user of the machine could read an argument.
            let env = vec![format!("ARCHIVE={}", STANDARD.encode(archive))];
            let script = r#"printf %s "$ARCHIVE" | base64 -d | tar -xf - -C "$1""#;
            if self.try_script(id, script, folder, env).await.is_some() {
                return Ok(());
            }
        }
        self.upload(id, folder, entries).await
    }

    /// Reads a regular file in the container's open shell. After `None`, use [`Engine::download`].
    pub(crate) async fn read_in_open_shell(&self, id: &str, path: &str) -> Option<Vec<u8>> {
        self.try_script(id, r#"[ -f "$1" ] && [ ! -L "$1" ] && cat "$1""#, path, Vec::new()).await
    }

    /// The output of a script, if this is a running container and the script succeeds.
    async fn try_script(
        &self,
        id: &str,
        script: &str,
        argument: &str,
        env: Vec<String>,
    ) -> Option<Vec<u8>> {
        if self.is_local() {
            return None;
        }
        let argv = ["sh", "-c", script, "sh", argument].map(str::to_owned).to_vec();
        let running = self.exec_in_open_shell(id, ExecRequest { argv, env });
        let (exit, output) = tokio::time::timeout(self.step_limit(), running).await.ok()?.ok()?;
        (exit == 0).then_some(output)
    }

    /// The size of a regular file in a container. The engine starts no process for this answer.
    pub(crate) async fn file_size(&self, id: &str, path: &str) -> Option<usize> {
        let Backend::Docker(docker) = &self.backend else { return None };
        let options = query::ContainerArchiveInfoOptionsBuilder::new().path(path).build();
        let file = docker.get_container_archive_info(id, Some(options)).await.ok()?;
        usize::try_from(file.size).ok().filter(|_| file.file_mode <= PERMISSION_BITS)
    }

    /// Replaces a file of a container with a symbolic link. `path` has no leading slash.
    pub(crate) async fn link(&self, id: &str, path: &str, target: &str) -> Answer<()> {
        let Backend::Docker(docker) = &self.backend else {
            return Err(EngineError::other(
                "plain processes have no root file system of their own",
            ));
        };
        send(docker, id, "/", link_archive(path, target)).await
    }

    /// Downloads a file or folder of a container as a tar archive. The paths in the archive start
    /// with the last part of `path`.
    pub(crate) async fn download(&self, id: &str, path: &str) -> Answer<Vec<u8>> {
        let docker = match &self.backend {
            Backend::Docker(docker) => without_time_limit(docker),
            Backend::Local(local) => return local.download(id, path),
        };
        let options = query::DownloadFromContainerOptionsBuilder::new().path(path).build();
        let mut pieces = std::pin::pin!(docker.download_from_container(id, Some(options)));
        let mut bytes = Vec::new();
        while let Some(piece) = pieces.next().await {
            bytes.extend_from_slice(&piece?);
        }
        Ok(bytes)
    }
}

async fn send(
    docker: &Docker,
    id: &str,
    folder: &str,
    archive: std::io::Result<Vec<u8>>,
) -> Answer<()> {
    let archive =
        archive.map_err(|e| EngineError::other(format!("cannot pack the files to upload: {e}")))?;
    let options = query::UploadToContainerOptionsBuilder::new().path(folder).build();
    Ok(docker.upload_to_container(id, Some(options), bollard::body_full(archive.into())).await?)
}

fn link_archive(path: &str, target: &str) -> std::io::Result<Vec<u8>> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_mode(0o777);
    header.set_size(0);

    let mut builder = tar::Builder::new(Vec::new());
    builder.append_link(&mut header, path, target)?;
    builder.into_inner()
}

fn archive(entries: &[FileEntry]) -> std::io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(Vec::new());
    for entry in entries {
        let mut header = tar::Header::new_gnu();
        header.set_mode(entry.mode);
        header.set_size(entry.bytes.len() as u64);
        header.set_uid(0);
        header.set_gid(0);
        header.set_entry_type(match entry.path.ends_with('/') {
            true => tar::EntryType::Directory,
            false => tar::EntryType::Regular,
        });
        // Use the current time, because tools detect a changed file by its modification time.
        let now =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        header.set_mtime(now.as_secs());
        builder.append_data(&mut header, &entry.path, entry.bytes.as_slice())?;
    }
    builder.into_inner()
}
