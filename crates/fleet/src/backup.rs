//! Saves a snapshot of the store on a server, and brings it to this machine.

use std::io::Write as _;
use std::path::Path;

use super::CommandError;
use super::progress::say;
use super::ssh::{Destination, Input, Session};
use quorate_agent::installation::PROGRAM;
use quorate_base::text;
use quorate_cluster::etcd::snapshot::{Check, Snapshot};

/// Replaces `file` only with a complete snapshot. Only its owner can read the new file.
pub async fn fetch(server: &Destination, file: &Path) -> Result<Snapshot, CommandError> {
    let unwritable = |error| CommandError::of(format!("write {}", file.display()))(error);
    let path = std::path::absolute(file).map_err(unwritable)?;
    let Some(folder) = path.parent().filter(|_| !path.is_dir()) else {
        let why = format!("{} is a directory; name a file, such as backup.db", file.display());
        return Err(CommandError::failed(why));
    };
    let mut draft = tempfile::NamedTempFile::new_in(folder).map_err(unwritable)?;

    let session = Session::open(server).await?;
    say(&server.host, "saving a snapshot");
    let save = [PROGRAM, "cluster", "snapshot", "save", "--json"];
    let what = "save a snapshot there; name a voter whose agent runs";
    let answer = session.must(what, &save, Input::None).await?;
    let saved: Snapshot = serde_json::from_str(&answer).map_err(|_| CommandError::unexpected())?;

    say(&server.host, &format!("downloading {}", text::size(saved.bytes)));
    let mut check = Check::default();
    let take = |piece: &[u8]| {
        check.take(piece);
        draft.write_all(piece).map_err(unwritable)
    };
    session.download(&saved.file, saved.bytes, take).await?;
    if !check.whole() {
        return Err(CommandError::failed("the snapshot has arrived incomplete; try again"));
    }

    draft.as_file().sync_all().map_err(unwritable)?;
    draft.persist(&path).map_err(|failed| unwritable(failed.error))?;
    Ok(Snapshot { file: file.display().to_string(), ..saved })
}
