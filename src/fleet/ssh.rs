//! Runs commands as root on another machine, with the system's `ssh`. So the user's jump hosts,
//! keys and known hosts all apply. Secrets travel only on standard input.

use std::io::IsTerminal as _;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::str::FromStr;

use futures_util::stream::{FuturesOrdered, StreamExt as _};
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::sync::{Mutex, Semaphore};

use super::CommandError;
use super::ask::plain;
use super::progress::say;
use super::summary::Summary;
use crate::installation::INSTALL;
use quorate_cluster::address::Url;
use quorate_cluster::runtime::etcd::process::THIS_PROGRAM;
use quorate_cluster::tls::token::digest;

/// Where uploads go. `/tmp` may forbid programs.
pub(super) const CACHE: &str = "/var/cache/quorate";
/// How many machines a command works on at once. A jump host accepts 10 logins at a time.
const AT_ONCE: usize = 8;
/// The most output that is read from another machine. That holds the status of a large host.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;

/// `ssh://[USER@]HOST[:PORT]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    user: Option<String>,
    pub(crate) host: String,
    port: Option<u16>,
}

/// A text is not a [`Destination`].
#[derive(Debug, Error)]
#[error("write ssh://HOST, ssh://USER@HOST or ssh://USER@HOST:PORT")]
pub(crate) struct InvalidDestination;

impl FromStr for Destination {
    type Err = InvalidDestination;

    fn from_str(text: &str) -> Result<Self, InvalidDestination> {
        let rest = text.strip_prefix("ssh://").ok_or(InvalidDestination)?.trim_end_matches('/');
        let (user, address) =
            rest.rsplit_once('@').map_or((None, rest), |(user, rest)| (Some(user), rest));
        let Url { host, port, .. } = Url::parse("", address, 22).map_err(|_| InvalidDestination)?;
        // A `ProxyCommand` passes both names to a shell.
        let is_plain = |name: &str, signs: &str| {
            let is_allowed =
                |letter: char| letter.is_ascii_alphanumeric() || signs.contains(letter);
            !name.is_empty() && !name.starts_with('-') && name.chars().all(is_allowed)
        };
        if !is_plain(&host, "._-:") || user.is_some_and(|user| !is_plain(user, "._-@")) {
            return Err(InvalidDestination);
        }
        let port = (address.trim_matches(['[', ']']) != host).then_some(port);
        Ok(Destination { user: user.map(str::to_owned), host, port })
    }
}

/// A package of quorate, or this program.
pub(crate) struct Package {
    pub(crate) bytes: Vec<u8>,
    pub(crate) sha256: String,
    is_own: bool,
}

impl Package {
    pub(crate) fn read(file: Option<&Path>) -> Result<Package, CommandError> {
        let path = file.unwrap_or(Path::new(THIS_PROGRAM));
        let bytes =
            std::fs::read(path).map_err(CommandError::of(format!("read {}", path.display())))?;
        if ![&b"!<arch>"[..], b"\x1f\x8b", b"\x7fELF"].iter().any(|magic| bytes.starts_with(magic))
        {
            let why = "is no deb, tarball or program; make one with `cargo xtask package`";
            return Err(CommandError::failed(format!("{} {why}", path.display())));
        }
        Ok(Package { sha256: digest(&bytes), bytes, is_own: file.is_none() })
    }

    /// Its path on the other machine.
    pub(super) fn path(&self) -> String {
        format!("{CACHE}/{}", self.sha256)
    }

    /// The path of its program on the other machine.
    pub(crate) fn program(&self) -> String {
        self.path() + ".program"
    }
}

/// What a command gets on standard input.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    None,
    Whole(&'a [u8]),
    /// The input stays open afterwards, so the command notices when the connection ends.
    Open(&'a [u8]),
}

/// One connection, which all commands share. Dropping the value closes it.
pub(crate) struct Session {
    pub(crate) destination: Destination,
    folder: tempfile::TempDir,
    needs_sudo: bool,
    /// The output of `uname -sm`.
    system: String,
}

impl Session {
    /// Logs in.
    pub(crate) async fn open(destination: &Destination) -> Result<Session, CommandError> {
        /// `ssh` may ask about a host key or for a passphrase.
        static TERMINAL: Mutex<()> = Mutex::const_new(());
        let _turn = if std::io::stdin().is_terminal() { Some(TERMINAL.lock().await) } else { None };
        say(&destination.host, "connecting");
        // The path of a socket is short, and `$TMPDIR` can be long.
        let folder = tempfile::Builder::new()
            .permissions(PermissionsExt::from_mode(0o700))
            .tempdir_in("/tmp")
            .map_err(CommandError::of("write to /tmp"))?;
        let mut session = Session {
            destination: destination.clone(),
            folder,
            needs_sudo: false,
            system: String::new(),
        };
        let probe = ["sh", "-c", "echo $(id -u) $(uname -sm)"];
        let found = session.must("log in with ssh", &probe, Input::None).await?;
        let (user, system) = found.split_once(' ').unwrap_or_default();
        session.needs_sudo = user != "0";
        session.system = plain(system);
        let what = "become root; log in as root, or allow sudo without a password";
        session.must(what, &["true"], Input::None).await?;
        Ok(session)
    }

    fn command(&self, flags: &[&str]) -> std::process::Command {
        let Destination { user, host, port } = &self.destination;
        let mut command = std::process::Command::new("ssh");
        command.args(["-T", "-a", "-x", "-S"]).arg(self.folder.path().join("socket"));
        command.args(["-oControlMaster=auto", "-oControlPersist=60", "-oServerAliveInterval=15"]);
        command.args(["-oConnectTimeout=30", "-oRemoteCommand=none"]);
        command.args(user.iter().flat_map(|user| ["-l", user]));
        command.args(port.map(|port| format!("-p{port}")));
        command.args(flags).arg("--").arg(host);
        command
    }

    /// Runs a command, and passes its standard error on. Returns whether it has succeeded, and the
    /// last line of its output: a login script may print other lines.
    pub(super) async fn run(
        &self,
        words: &[&str],
        input: Input<'_>,
    ) -> Result<(bool, String), CommandError> {
        let sudo = ["sudo", "-n", "--"].iter().filter(|_| self.needs_sudo);
        let line =
            shlex::try_join(sudo.chain(words).copied()).map_err(CommandError::of("quote"))?;
        let mut command = Command::from(self.command(&[]));
        command.arg(line).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut ssh =
            command.kill_on_drop(true).spawn().map_err(CommandError::of("start `ssh`"))?;
        let mut stdin = ssh.stdin.take().expect("it is piped");
        let mut stdout = ssh.stdout.take().expect("it is piped").take(OUTPUT_BYTES_MAX);
        let stderr = ssh.stderr.take().expect("it is piped").take(OUTPUT_BYTES_MAX);
        let send = async move {
            if let Input::Whole(bytes) | Input::Open(bytes) = input {
                // A command that stops reading reports its own error.
                drop(stdin.write_all(bytes).await);
            }
            matches!(input, Input::Open(_)).then_some(stdin)
        };
        let receive = async move {
            let mut bytes = Vec::new();
            drop(stdout.read_to_end(&mut bytes).await);
            String::from_utf8_lossy(&bytes).lines().last().unwrap_or_default().to_owned()
        };
        let pass_on = async {
            let mut lines = BufReader::new(stderr).split(b'\n');
            while let Ok(Some(line)) = lines.next_segment().await {
                say(&self.destination.host, String::from_utf8_lossy(&line).trim_end());
            }
        };
        let (_open, output, (), status) = tokio::join!(send, receive, pass_on, ssh.wait());
        Ok((status.is_ok_and(|status| status.success()), output))
    }

    /// Like [`Session::run`], for a command that must succeed. The error is "cannot `what`".
    pub(crate) async fn must(
        &self,
        what: &str,
        words: &[&str],
        input: Input<'_>,
    ) -> Result<String, CommandError> {
        let (is_done, output) = self.run(words, input).await?;
        is_done.then_some(output).ok_or_else(|| CommandError::failed(format!("cannot {what}")))
    }

    /// Runs a command that prints JSON, whatever its exit code is.
    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        words: &[&str],
        input: Input<'_>,
    ) -> Result<T, CommandError> {
        let (_, output) = self.run(words, input).await?;
        let why = "quorate gave no answer there: it has failed, or the connection was lost";
        serde_json::from_str(&output).map_err(|_| CommandError::failed(why))
    }

    /// Runs a verb of `packaging/install`.
    pub(super) async fn script(
        &self,
        verb: &str,
        package: &Package,
        input: Input<'_>,
    ) -> Result<(), CommandError> {
        let words = ["sh", "-c", INSTALL, "sh", verb, &package.path()];
        self.must(&format!("{verb} quorate"), &words, input).await.map(drop)
    }

    /// Makes [`Package::program`] available, without installing it.
    pub(crate) async fn upload(&self, package: &Package) -> Result<(), CommandError> {
        let misfit = || {
            CommandError::failed(format!(
                "this quorate does not run there ({}); pass a deb or tarball for that processor \
                 and glibc with --package",
                self.system
            ))
        };
        if package.is_own && self.system != format!("Linux {}", std::env::consts::ARCH) {
            return Err(misfit());
        }
        if !self.run(&["test", "-e", &package.path()], Input::None).await?.0 {
            say(&self.destination.host, "uploading quorate");
            self.script("receive", package, Input::Whole(&package.bytes)).await?;
        }
        self.script("unpack", package, Input::None).await.map_err(|_| misfit())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        drop(self.command(&["-O", "exit"]).output());
    }
}

/// Logs in to each machine, uploads the package, and does `work`. A failure stops no other machine.
/// `show` gets the results in the order of the machines.
pub(crate) async fn on_each(
    machines: &[Destination],
    package: &Package,
    show: impl Fn(&Summary),
    work: impl AsyncFn(&Session) -> Result<Summary, CommandError>,
) -> Vec<Summary> {
    let places = Semaphore::new(AT_ONCE);
    let visit = async |machine: &Destination| {
        let _place = places.acquire().await;
        let attempt = async {
            let session = Session::open(machine).await?;
            session.upload(package).await?;
            work(&session).await
        };
        Summary { host: machine.host.clone(), ..attempt.await.unwrap_or_else(Summary::from) }
    };
    machines.iter().map(visit).collect::<FuturesOrdered<_>>().inspect(show).collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_has_a_port_only_if_one_is_typed() {
        for (text, user, host, port) in [
            ("ssh://web1", None, "web1", None),
            ("ssh://ann@corp@web1:22/", Some("ann@corp"), "web1", Some(22)),
            ("ssh://[fd00::1]", None, "fd00::1", None),
        ] {
            let wanted = Destination { user: user.map(Into::into), host: host.into(), port };
            assert_eq!(text.parse::<Destination>().unwrap(), wanted);
        }
    }

    #[test]
    fn destination_cannot_hold_a_flag_or_shell_syntax() {
        for rest in ["", "-v", "-v@h", "a;b", "$(id)@h", "ann:password@h", "h/path", "h\n"] {
            assert!(format!("ssh://{rest}").parse::<Destination>().is_err(), "{rest}");
        }
    }
}
