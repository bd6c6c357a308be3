//! Runs commands as root on another machine, with the system's `ssh`. So the user's jump hosts,
//! keys and known hosts all apply. Secrets travel only on standard input.
//!
//! The login shell may be any, and may print anything. So it only starts `sh`, which reads the real
//! command from standard input, and marks the start and the end of its output.

use std::io::IsTerminal as _;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::str::FromStr;

use futures_util::stream::{FuturesOrdered, StreamExt as _};
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, Semaphore};

use super::CommandError;
use super::ask::plain;
use super::progress::say;
use super::summary::Summary;
use quorate_agent::installation::{INSTALL, PROGRAM, STATE};
use quorate_base::ident::HostName;
use quorate_cluster::address::Url;
use quorate_cluster::etcd::snapshot;
use quorate_cluster::records::keys;
use quorate_cluster::runtime::etcd::process::THIS_PROGRAM;
use quorate_cluster::state_folder::StateIdentity;
use quorate_cluster::tls::token::digest;

/// Where uploads go. `/tmp` may forbid programs.
pub(super) const CACHE: &str = "/var/cache/quorate";
/// How many machines a command works on at once. A jump host accepts 10 logins at a time.
pub(super) const AT_ONCE: usize = 8;
/// The most output that is read from another machine. That holds the status of a large host.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// All that a login shell gets. It means the same to sh, csh and fish.
const BOOTSTRAP: &str = r#"sh -c 'read -r line; eval "$line"'"#;
/// The line before and after the output of a command.
const MARK: &str = "quorate-output";
/// The exit code of the verb `unpack` if the program does not run.
const MISFIT: i32 = 4;

/// `ssh://[USER@]HOST[:PORT]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    user: Option<String>,
    pub host: String,
    port: Option<u16>,
}

/// A text is not a [`Destination`].
#[derive(Debug, Error)]
#[error("write ssh://HOST, ssh://USER@HOST or ssh://USER@HOST:PORT")]
pub struct InvalidDestination;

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

/// A package of quorate, this program, a release of etcd, or a snapshot.
pub struct Package {
    pub bytes: Vec<u8>,
    pub sha256: String,
    is_own: bool,
}

impl Package {
    pub fn read(file: Option<&Path>) -> Result<Package, CommandError> {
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

    /// Whether it is only the program, and no deb or tarball.
    pub(crate) fn is_program(&self) -> bool {
        self.bytes.starts_with(b"\x7fELF")
    }

    /// Reads the file of `--etcd`.
    pub fn read_etcd(path: &Path) -> Result<Package, CommandError> {
        let bytes =
            std::fs::read(path).map_err(CommandError::of(format!("read {}", path.display())))?;
        if !bytes.starts_with(b"\x1f\x8b") {
            let why = "is no release of etcd, such as etcd-v3.5.30-linux-amd64.tar.gz";
            return Err(CommandError::failed(format!("{} {why}", path.display())));
        }
        Ok(Package { sha256: digest(&bytes), bytes, is_own: false })
    }

    /// Reads a snapshot of the store.
    pub fn read_snapshot(path: &Path) -> Result<Package, CommandError> {
        let bytes =
            std::fs::read(path).map_err(CommandError::of(format!("read {}", path.display())))?;
        let refuse = |why| {
            Err(CommandError::refused(format!(
                "cannot restore {}: {why}; `quorate cluster snapshot list` lists a voter's files",
                path.display()
            )))
        };

        let mut check = snapshot::Check::default();
        for piece in bytes.chunks(1 << 16) {
            check.take(piece);
        }
        if !check.whole() {
            return refuse("it is damaged, compressed, or no snapshot");
        }
        if !snapshot::mentions(&bytes, &keys::cluster()) {
            return refuse("it is not from a cluster that quorate has created");
        }
        Ok(Package { sha256: digest(&bytes), bytes, is_own: false })
    }

    /// Its path on the other machine.
    pub fn path(&self) -> String {
        format!("{CACHE}/{}", self.sha256)
    }

    /// The path of its program on the other machine.
    pub fn program(&self) -> String {
        self.path() + ".program"
    }
}

/// What a command gets on standard input.
#[derive(Clone, Copy)]
pub enum Input<'a> {
    None,
    Whole(&'a [u8]),
    /// The input stays open afterwards, so the command notices when the connection ends.
    Open(&'a [u8]),
}

/// How a command has ended.
pub(super) struct Finished {
    code: Option<i32>,
    output: String,
}

impl Finished {
    pub(super) fn is_success(&self) -> bool {
        self.code == Some(0)
    }
}

/// What a server knows about itself, whether or not its agent runs.
pub struct Server {
    pub name: Option<HostName>,
    pub(crate) state_dir: String,
    /// The UUID of its cluster.
    pub cluster: Option<String>,
}

/// The one line from which `sh` runs a command between two marks.
fn command_line<'a>(words: impl Iterator<Item = &'a str>) -> String {
    let quote =
        |word: &str| format!("'{}'", word.replace('\'', r"'\''").replace('\n', r#"'"$n"'"#));
    let command = words.map(quote).collect::<Vec<_>>().join(" ");
    let mark = format!(r"printf '\n{MARK}\n'; printf '\n{MARK}\n' >&2");
    format!(r"n=$(printf '\n.'); n=${{n%.}}; {mark}; {command}; code=$?; {mark}; exit $code") + "\n"
}

/// One connection, which all commands share. Dropping the value closes it.
pub struct Session {
    pub destination: Destination,
    folder: tempfile::TempDir,
    needs_sudo: bool,
    /// The output of `uname -sm`.
    system: String,
}

impl Session {
    /// Logs in.
    pub async fn open(destination: &Destination) -> Result<Session, CommandError> {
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

    fn line_as_root(&self, words: &[&str]) -> String {
        let sudo = ["sudo", "-n", "--"].iter().filter(|_| self.needs_sudo);
        command_line(sudo.chain(words).copied())
    }

    fn start_shell(&self) -> Result<Child, CommandError> {
        let mut command = Command::from(self.command(&[]));
        command.arg(BOOTSTRAP).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true).spawn().map_err(CommandError::of("start `ssh`"))
    }

    /// Passes the first `bytes` of a file to `take`, in pieces. The caller must check the result.
    pub(super) async fn download(
        &self,
        path: &str,
        bytes: u64,
        mut take: impl FnMut(&[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let lost = |error| CommandError::of("download the file")(error);
        let mut ssh = self.start_shell()?;
        let mut stdin = ssh.stdin.take().expect("it is piped");
        let stdout = ssh.stdout.take().expect("it is piped");
        let stderr = ssh.stderr.take().expect("it is piped").take(OUTPUT_BYTES_MAX);
        stdin.write_all(self.line_as_root(&["cat", "--", path]).as_bytes()).await.map_err(lost)?;
        drop(stdin);

        let receive = async move {
            let mut output = BufReader::new(stdout).take(OUTPUT_BYTES_MAX);
            let mut line = Vec::new();
            while output.read_until(b'\n', &mut line).await.map_err(lost)? > 0
                && line.trim_ascii_end() != MARK.as_bytes()
            {
                line.clear();
            }

            output.set_limit(bytes);
            let mut piece = vec![0; 1 << 16];
            loop {
                match output.read(&mut piece).await.map_err(lost)? {
                    0 => return Ok(()),
                    count => take(&piece[..count])?,
                }
            }
        };
        let (received, ()) = tokio::join!(receive, self.pass_on(stderr));
        received
    }

    /// Runs a command, and passes its standard error on.
    pub(super) async fn run(
        &self,
        words: &[&str],
        input: Input<'_>,
    ) -> Result<Finished, CommandError> {
        let line = self.line_as_root(words);
        let mut ssh = self.start_shell()?;
        let mut stdin = ssh.stdin.take().expect("it is piped");
        let mut stdout = ssh.stdout.take().expect("it is piped").take(OUTPUT_BYTES_MAX);
        let stderr = ssh.stderr.take().expect("it is piped").take(OUTPUT_BYTES_MAX);

        let send = async move {
            // A command that stops reading reports its own error.
            drop(stdin.write_all(line.as_bytes()).await);
            if let Input::Whole(bytes) | Input::Open(bytes) = input {
                drop(stdin.write_all(bytes).await);
            }
            matches!(input, Input::Open(_)).then_some(stdin)
        };
        let receive = async move {
            let mut bytes = Vec::new();
            drop(stdout.read_to_end(&mut bytes).await);
            let text = String::from_utf8_lossy(&bytes);
            text.split(&format!("\n{MARK}\n")).nth(1).unwrap_or_default().trim().to_owned()
        };
        let (_open, output, (), status) =
            tokio::join!(send, receive, self.pass_on(stderr), ssh.wait());
        Ok(Finished { code: status.ok().and_then(|status| status.code()), output })
    }

    /// Prints the lines between the marks. Other lines appear at the login, which may need an
    /// action of the user, and if the command has not started.
    async fn pass_on(&self, stderr: impl AsyncRead + Unpin) {
        let mut lines = BufReader::new(stderr).split(b'\n');
        let (mut marks, mut held) = (0, Vec::new());
        while let Ok(Some(line)) = lines.next_segment().await {
            match String::from_utf8_lossy(&line).trim_end() {
                "" => {}
                MARK => marks += 1,
                line if marks == 1 || self.system.is_empty() => say(&self.destination.host, line),
                line => held.push(line.to_owned()),
            }
        }
        for line in held.iter().filter(|_| marks == 0) {
            say(&self.destination.host, line);
        }
    }

    /// Like [`Session::run`], for a command that must succeed. The error is "cannot `what`".
    pub async fn must(
        &self,
        what: &str,
        words: &[&str],
        input: Input<'_>,
    ) -> Result<String, CommandError> {
        let finished = self.run(words, input).await?;
        if !finished.is_success() {
            return Err(CommandError::failed(format!("cannot {what}")));
        }
        Ok(finished.output)
    }

    /// Reads the state of the service, or else the name of the machine.
    pub async fn server(&self) -> Result<Server, CommandError> {
        let script = r#"uname -n
            for folder in "$0" "$0/$(uname -n)"; do
                [ -e "$folder/identity.json" ] && echo "$folder" && exec cat "$folder/identity.json"
            done
            echo "$0""#;
        let found = self.must("read its state", &["sh", "-c", script, STATE], Input::None).await?;
        let mut parts = found.splitn(3, '\n');
        let [own_name, state_dir, identity] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let identity = StateIdentity::parse(identity).ok();
        let name = identity.as_ref().and_then(StateIdentity::required_name).unwrap_or(own_name);
        Ok(Server {
            name: HostName::parse(name).ok(),
            state_dir: state_dir.to_owned(),
            cluster: identity.and_then(|identity| identity.cluster_uuid),
        })
    }

    /// Runs a command that prints JSON, whatever its exit code is.
    pub async fn json<T: DeserializeOwned>(
        &self,
        words: &[&str],
        input: Input<'_>,
    ) -> Result<T, CommandError> {
        let output = self.run(words, input).await?.output;
        let why = "quorate gave no answer there: it has failed, or the connection was lost";
        serde_json::from_str(output.lines().last().unwrap_or_default())
            .map_err(|_| CommandError::failed(why))
    }

    /// Installs a package after [`Session::upload`]. A quorate that is installed stays, because
    /// only an upgrade protects the quorum.
    pub(super) async fn install_if_missing(&self, package: &Package) -> Result<(), CommandError> {
        if self.run(&["test", "-e", PROGRAM], Input::None).await?.is_success() {
            return Ok(());
        }
        let words = ["sh", "-c", INSTALL, "sh", "install", &package.path()];
        self.must("install quorate", &words, Input::None).await.map(drop)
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
        self.send(package, "quorate").await?;
        let unpack = ["sh", "-c", INSTALL, "sh", "unpack", &package.path()];
        match self.run(&unpack, Input::None).await?.code {
            Some(0) => Ok(()),
            Some(MISFIT) => Err(misfit()),
            _ => Err(CommandError::failed("cannot unpack quorate")),
        }
    }

    /// Copies a file to [`Package::path`], unless it is there.
    pub async fn send(&self, package: &Package, what: &str) -> Result<(), CommandError> {
        // A newer time keeps the next upload from deleting the file as an old one.
        let refresh = ["sh", "-c", r#"[ -e "$0" ] && touch -c "$0" "$0.program""#, &package.path()];
        if !self.run(&refresh, Input::None).await?.is_success() {
            say(&self.destination.host, &format!("uploading {what}"));
            let receive = ["sh", "-c", INSTALL, "sh", "receive", &package.path()];
            self.must(&format!("upload {what}"), &receive, Input::Whole(&package.bytes)).await?;
        }
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        drop(self.command(&["-O", "exit"]).output());
    }
}

/// Logs in to each machine, uploads the package, and does `work`. A failure stops no other machine.
/// `show` gets the results in the order of the machines.
pub async fn on_each(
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
    fn command_gets_its_words_and_the_rest_of_the_input() {
        let word = "a 'b' \"c\" \\ $n !\n\nd";
        let line =
            command_line(["sh", "-c", r#"printf '%s|' "$0"; cat; exit 3"#, word].into_iter());
        let mut input = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut input, (line + "rest").as_bytes()).unwrap();
        let mut shell = std::process::Command::new("sh");
        let done = shell.args(["-c", BOOTSTRAP]).stdin(input.reopen().unwrap()).output().unwrap();
        let output = String::from_utf8(done.stdout).unwrap();
        assert_eq!(
            (output, done.status.code()),
            (format!("\n{MARK}\n{word}|rest\n{MARK}\n"), Some(3))
        );
    }

    #[test]
    fn destination_cannot_hold_a_flag_or_shell_syntax() {
        for rest in ["", "-v", "-v@h", "a;b", "$(id)@h", "ann:password@h", "h/path", "h\n"] {
            assert!(format!("ssh://{rest}").parse::<Destination>().is_err(), "{rest}");
        }
    }
}
