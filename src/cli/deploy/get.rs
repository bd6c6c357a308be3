//! `quorate deploy get` writes the files of a stored deploy to a new directory.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::show;
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::stderr::tell;
use quorate_exchange::deploys::contents::is_repository;
use quorate_exchange::deploys::sealed::Sealed;
use quorate_exchange::deploys::{Directory, marks_directory};
use quorate_fleet::CommandError;
use quorate_fleet::connection::Connected;
use quorate_fleet::deploy::failed;
use quorate_fleet::deploy::source::shown_path;
use quorate_fleet::known::{read_deploys, read_directory};

/// Linux's limit on the length of a file name, in bytes.
const NAME_BYTES_MAX: usize = 255;

pub(super) async fn run(id: u64, path: &Path, json: bool, connected: &Connected) -> CommandResult {
    let store = &*connected.store;
    let files = read_directory(store, &read_deploys(store).await?, id).await?;
    let files = files.map_err(|why| failed(format!("deploy {id}: {why}")))?;
    let files = Sealed::default().add_to(&files).map_err(failed)?;
    let skipped = write(&files, path)?;
    for (path, why) in &skipped {
        tell(format_args!("warning: skipped {}: {why}\n", shown_path(path)));
    }
    let skipped: Vec<&str> = skipped.into_iter().map(|(path, _)| path).collect();
    let text = match (json, skipped.len()) {
        (true, _) => show::document(&serde_json::json!({"v": 1, "deploy": id, "skipped": skipped})),
        (false, 0) => format!("deploy {id}  {files} written to {}\n", path.display()),
        (false, count) => {
            format!("deploy {id}  {files} written to {}, except for {count}\n", path.display())
        }
    };
    Ok(Completed::text(text))
}

/// Writes the files, and returns those that it skipped, each with the reason. Whoever stored the
/// deploy chose the names.
fn write<'a>(
    files: &'a Directory,
    path: &Path,
) -> Result<Vec<(&'a str, &'static str)>, CommandError> {
    let unwritable = |at: &Path, why: &std::io::Error| {
        failed(format!("cannot write {}: {why}", shown_path(&at.display().to_string())))
    };
    let is_free = fs::read_dir(path).map_or(!path.exists(), |mut found| found.next().is_none());
    if !is_free {
        let shown = path.display();
        return Err(failed(format!("{shown} exists and is not empty; choose a new directory")));
    }
    let mut skipped = Vec::new();
    for below in files.paths() {
        if below.split('/').any(is_repository) {
            skipped.push((below, "version control data can run commands on this machine"));
            continue;
        }
        if below.split('/').any(|name| name.len() > NAME_BYTES_MAX) {
            skipped.push((below, "the name is too long for a file"));
            continue;
        }
        let at = path.join(below);
        let folder = at.parent().unwrap_or(path);
        fs::create_dir_all(folder).map_err(|why| unwritable(folder, &why))?;
        if marks_directory(below) {
            continue;
        }
        let bytes = files.read(below).unwrap_or_default();
        let file =
            fs::File::options().write(true).create_new(true).mode(files.mode(below)).open(&at);
        file.and_then(|mut file| file.write_all(bytes)).map_err(|why| unwritable(&at, &why))?;
    }
    Ok(skipped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_exchange::deploys::SourceFile;

    #[test]
    fn repository_data_and_impossible_names_are_skipped() {
        let long = "n".repeat(300);
        let paths = [".git/config", "a/.GIT/hooks/post-checkout", "a/.gitignore", &long];
        let file = |path: &str| SourceFile { path: path.into(), executable: false, bytes: vec![] };
        let files = Directory::new(paths.map(file).into()).unwrap();
        let home = tempfile::tempdir().unwrap();
        let skipped = write(&files, home.path()).ok().unwrap();
        let skipped: Vec<&str> = skipped.into_iter().map(|(path, _)| path).collect();
        assert_eq!(skipped, [paths[0], paths[1], &long]);
        assert!(home.path().join("a/.gitignore").exists() && !home.path().join(".git").exists());
    }
}
