//! Starts the programs of a package manager.
//!
//! A program that changes packages must outlive the agent, or a package would stay half installed.
//! So it runs in its own session and systemd scope, and writes to a file instead of a pipe.

use std::fs::{DirBuilder, File, Permissions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::locks;
use quorate_machine::os_error::reason;
use quorate_machine::process::environment;
use quorate_machine::systemd;

/// dpkg refuses to work without the `sbin` directories.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A log with more bytes than this is emptied before the next program starts.
const LOG_MAX: u64 = 1 << 20;

/// How many characters of a program's output an error shows.
const EXCERPT_MAX: usize = 500;

/// The result of a program.
#[derive(Debug)]
pub(super) struct Finished {
    pub(super) success: bool,
    /// Standard output and standard error.
    pub(super) output: String,
}

impl From<Output> for Finished {
    fn from(ended: Output) -> Self {
        let output = String::from_utf8_lossy_owned([ended.stdout, ended.stderr].concat());
        Finished { success: ended.status.success(), output }
    }
}

fn command(program: &str) -> Command {
    let mut command = tokio::process::Command::new(program);
    environment::apply(&mut command);
    command.env("PATH", PATH).current_dir("/").stdin(Stdio::null());
    command.into_std()
}

/// Runs a program that changes no package, and returns all of its output.
pub(super) fn query(program: &str, args: &[&str]) -> Result<Finished, String> {
    let ended = command(program).args(args).env("LC_ALL", "C").output();
    ended.map(Finished::from).map_err(|error| not_started(program, &error))
}

/// Like [`query`], for a program that may wait for a server. Call it from a blocking task.
pub(super) fn query_until(
    program: &str,
    args: &[String],
    cancel: &CancellationToken,
) -> io::Result<Finished> {
    let mut command = tokio::process::Command::from(command(program));
    command.args(args).env("LC_ALL", "C").kill_on_drop(true);

    let ended =
        tokio::runtime::Handle::current().block_on(cancel.run_until_cancelled(command.output()));
    ended.ok_or_else(|| io::Error::other("the run was cancelled"))?.map(Finished::from)
}

/// A temporary directory that all can read, because apt downloads and verifies as its own user.
/// `TMPDIR` may be private.
pub(super) fn scratch_directory() -> io::Result<TempDir> {
    let directory = TempDir::with_prefix_in("quorate-", "/tmp")?;
    std::fs::set_permissions(directory.path(), Permissions::from_mode(0o755))?;
    Ok(directory)
}

fn not_started(program: &str, error: &io::Error) -> String {
    format!("cannot run `{program}`: {}; check that it is installed", reason(error))
}

/// Joins lines of a program's output for an error message.
pub(super) fn excerpt<'a>(lines: impl IntoIterator<Item = &'a str>) -> String {
    let lines = lines.into_iter().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    let lines: Vec<String> = lines.filter(|line| !line.is_empty()).collect();
    let text = lines.join(" / ");
    let mut characters = text.trim_end_matches('.').chars().filter(|c| !c.is_control());
    let mut excerpt: String = characters.by_ref().take(EXCERPT_MAX).collect();
    excerpt.extend(characters.next().map(|_| '…'));
    if excerpt.is_empty() { "it gave no reason".to_owned() } else { excerpt }
}

/// What the programs of one transaction share.
pub(super) struct Session<'a> {
    /// The file that receives their output.
    pub(super) log: PathBuf,
    /// The file that marks a failed update of the lists.
    pub(super) failed_update: PathBuf,
    pub(super) state_dir: &'a Path,
    /// The units that the graph manages. Packages must not start them.
    pub(super) units: Vec<String>,
    pub(super) lock_files: Vec<PathBuf>,
    /// Whether any resource still waits for the transaction.
    pub(super) is_wanted: &'a dyn Fn() -> bool,
}

impl Session<'_> {
    /// Runs a program that changes the host. Tries again if another program took a lock first.
    pub(super) fn run(&self, words: &[&str], env: &[(&str, &str)]) -> Result<Finished, String> {
        loop {
            locks::wait(&self.lock_files, self.is_wanted)?;
            let finished = self.run_detached(words, env)?;
            if finished.success || locks::holder(&self.lock_files).is_none() {
                return Ok(finished);
            }
        }
    }

    fn run_detached(&self, words: &[&str], env: &[(&str, &str)]) -> Result<Finished, String> {
        let unusable = |error| format!("cannot write {}: {}", self.log.display(), reason(&error));
        let mut log = self.open_log().map_err(unusable)?;
        let start = log.seek(SeekFrom::End(0)).map_err(unusable)?;
        let mut command = command("sh");
        // Descriptor 3 takes the status of apt, which closes that descriptor for all scripts.
        command.args(["-c", r#"exec setsid "$@" 3>&1"#, "sh"]);
        if systemd::is_booted() {
            // `packaging/deb/postinst` and `prerm` recognise this name.
            let unit = format!("--unit=quorate-pkg-{}.scope", uuid::Uuid::new_v4().simple());
            command.args(["systemd-run", "--scope", "--quiet", "--collect", &unit, "--"]);
        }
        // The scripts of packages keep the encoding of the host. Only messages are in English.
        command.args(words).env("LC_MESSAGES", "C").envs(env.iter().copied());
        command.stdout(log.try_clone().map_err(unusable)?);
        command.stderr(log.try_clone().map_err(unusable)?);
        let status = command.status().map_err(|error| not_started("sh", &error))?;
        let mut output = Vec::new();
        log.seek(SeekFrom::Start(start)).map_err(unusable)?;
        log.read_to_end(&mut output).map_err(unusable)?;
        Ok(Finished { success: status.success(), output: String::from_utf8_lossy(&output).into() })
    }

    fn open_log(&self) -> io::Result<File> {
        if let Some(directory) = self.log.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        let mut options = File::options();
        let log = options.read(true).append(true).create(true).mode(0o600).open(&self.log)?;
        if log.metadata()?.len() > LOG_MAX {
            log.set_len(0)?;
        }
        Ok(log)
    }
}
