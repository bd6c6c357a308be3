//! Runs apt and Debian's other tools: those of this machine if they work, and otherwise those in a
//! container of Debian's image. Both ways run the same commands, so they give the same files.
//!
//! apt keeps its lists and downloads in a temporary folder. It needs no root, and installs nothing
//! on this machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;

use anyhow::{Context as _, anyhow};
use tokio::process::Command;

use super::permissions::{self, UsualTmp};
use crate::engine::{Access, Engine, Workshop};
use crate::paths::{Exit, is_installed};
use crate::ui::Ui;

/// The release of Debian that nodes run.
pub(super) const SUITE: &str = "trixie";
const OFFICIAL_IMAGE: &str = "docker.io/library/debian:13";
const IMAGE_VARIABLE: &str = "QUORATE_DEBIAN_IMAGE";
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
/// The variables that the container gets from this process.
const INHERITED: [&str; 4] = ["DEBIAN_MIRROR", "http_proxy", "https_proxy", "no_proxy"];
/// Installs mmdebstrap in the container, from the image's own sources or from the mirror `$1`.
const INSTALL_MMDEBSTRAP: &str = r#"
add() { apt-get -q update; apt-get -qy install --no-install-recommends mmdebstrap; }
command -v mmdebstrap && exit
[ -z "$DEBIAN_MIRROR" ] && add && exit
. /etc/os-release
rm -f /etc/apt/sources.list.d/*
echo "deb $1 $VERSION_CODENAME main" >/etc/apt/sources.list
add"#;

static SELECTED_IMAGE: OnceLock<String> = OnceLock::new();

// The flag `--debian-image`. A doc comment would replace the help of the commands that have it.
#[expect(missing_docs, reason = "see above")]
#[derive(clap::Args, Debug, Clone, Default, PartialEq, Eq)]
pub struct DebianImage {
    /// The container image in which to download packages if this machine lacks apt or mmdebstrap.
    /// If its registry needs a login, pull the image yourself first [default:
    /// docker.io/library/debian:13]
    #[arg(long, global = true, value_name = "IMAGE", env = IMAGE_VARIABLE, hide_env_values = true)]
    debian_image: Option<String>,
}

impl DebianImage {
    /// Makes this process use the image, if the user has named one.
    pub fn select(&self) {
        if let Some(name) = self.debian_image.as_ref().filter(|name| !name.is_empty()) {
            SELECTED_IMAGE.get_or_init(|| name.clone());
        }
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn image() -> String {
    let named = SELECTED_IMAGE.get().cloned().or_else(|| variable(IMAGE_VARIABLE));
    named.unwrap_or_else(|| OFFICIAL_IMAGE.to_owned())
}

/// The mirror that the user has named.
fn own_mirror() -> Option<String> {
    variable("DEBIAN_MIRROR")
}

fn mirror() -> String {
    own_mirror().unwrap_or_else(|| "http://deb.debian.org/debian".to_owned())
}

/// A release on Debian's mirror, as a line of apt's `sources.list`.
pub(super) fn source(suite: &str) -> String {
    format!("deb [signed-by={KEYRING}] {} {suite} main", mirror())
}

/// What the tools are needed for. Each purpose also needs the tools of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Download etcd and busybox from any distribution.
    Programs,
    /// Download packages of Debian.
    Packages,
    /// Build a root file system of Debian.
    System,
}

impl Purpose {
    /// The purpose for the download of etcd and busybox. A mirror that the user names replaces
    /// this machine's own sources.
    pub(crate) fn of_programs() -> Purpose {
        if own_mirror().is_some() { Purpose::Packages } else { Purpose::Programs }
    }

    /// Names something that this machine lacks for the purpose.
    fn lacking(self) -> Option<&'static str> {
        let maps_users = self == Purpose::System && !nix::unistd::geteuid().is_root();
        if let Some(tool) = ["apt-get", "dpkg-deb"].into_iter().find(|tool| !is_installed(tool)) {
            Some(tool)
        } else if self >= Purpose::Packages && !Path::new(KEYRING).exists() {
            Some("debian-archive-keyring")
        } else if self == Purpose::System && !is_installed("mmdebstrap") {
            Some("mmdebstrap")
        } else if maps_users && !is_installed("newuidmap") {
            Some("newuidmap")
        } else if maps_users && !has_subordinate_ids() {
            Some(
                "entry for you in /etc/subuid and /etc/subgid; add them with: sudo usermod \
                 --add-subuids 100000-165535 --add-subgids 100000-165535 $USER",
            )
        } else {
            None
        }
    }

    /// Whether this machine has the tools.
    pub(crate) fn is_local(self) -> bool {
        self.lacking().is_none()
    }

    /// Says where the tools will run, as the end of a sentence.
    pub(crate) fn way(self) -> String {
        match self {
            _ if !self.is_local() => format!("in a container of {}", image()),
            Purpose::System => "with mmdebstrap".to_owned(),
            Purpose::Programs | Purpose::Packages => "with apt-get".to_owned(),
        }
    }

    /// The error for a machine on which both ways are closed.
    fn impossible(self, local: &str, container: &anyhow::Error) -> anyhow::Error {
        let (what, tools) = match self {
            Purpose::Programs => ("etcd and busybox", super::sources::INSTALL),
            Purpose::Packages | Purpose::System => (
                "Debian's packages",
                "on Debian or Ubuntu, run: sudo apt install mmdebstrap uidmap \
                 debian-archive-keyring",
            ),
        };
        let text = format!(
            "cannot get {what}\n  on this machine: {local}\n  in a container: {container:#}\n\
             Check the network, name another image with --debian-image or {IMAGE_VARIABLE}, or \
             another mirror with DEBIAN_MIRROR.\nTo work without a registry, {tools}"
        );
        Exit::error(Exit::MISSING, text)
    }
}

/// Whether this user may map other users in a namespace.
fn has_subordinate_ids() -> bool {
    let id = nix::unistd::geteuid();
    let name = nix::unistd::User::from_uid(id).ok().flatten().map(|user| user.name);
    let is_own = |owner: &str| owner == id.to_string() || Some(owner) == name.as_deref();
    ["/etc/subuid", "/etc/subgid"].iter().all(|path| {
        let ranges = fs::read_to_string(path).unwrap_or_default();
        ranges.lines().filter_map(|line| line.split(':').next()).any(is_own)
    })
}

/// The tools, and an empty folder in which their commands start.
pub(super) struct Apt {
    /// The folder of local commands. The results of a container are copied here.
    folder: tempfile::TempDir,
    container: Option<Workshop>,
    /// The place to which local commands return their lists of packages.
    kept_lists: OnceLock<PathBuf>,
}

impl Drop for Apt {
    fn drop(&mut self) {
        // This fails if another process has returned its lists meanwhile. Those are as good.
        if let Some(kept) = self.kept_lists.get() {
            drop(fs::rename(self.folder.path().join("lists"), kept));
        }
    }
}

/// Runs `work` with this machine's tools. If they are missing or fail, runs it in a container. An
/// [`Exit`] means that the request itself is wrong, and ends the attempts. The temporary folder is
/// in `cache`, so that `work` can move its results there.
pub(super) async fn with<T>(
    purpose: Purpose,
    cache: &Path,
    ui: &Ui,
    work: impl AsyncFn(&Apt) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    fs::create_dir_all(cache).with_context(|| format!("cannot create {}", cache.display()))?;
    let attempt = async |container| {
        let _phase = ui.phase("download", 0);
        let folder = tempfile::tempdir_in(std::path::absolute(cache)?)?;
        if permissions::are_inherited(folder.path()) {
            permissions::reset(folder.path(), 0o755)?;
        }
        work(&Apt { folder, container, kept_lists: OnceLock::new() }).await
    };
    let local = match purpose.lacking() {
        Some(thing) => format!("there is no {thing}"),
        None => match attempt(None).await {
            Err(failure) if !failure.is::<Exit>() => {
                ui.line("notice", &format!("{failure:#}; trying a container of {}", image()));
                format!("{failure:#}")
            }
            done => return done,
        },
    };
    let impossible = |failure| purpose.impossible(&local, &failure);
    let done = attempt(Some(container(ui).await.map_err(impossible)?)).await;
    done.map_err(|failure| if failure.is::<Exit>() { failure } else { impossible(failure) })
}

async fn container(ui: &Ui) -> anyhow::Result<Workshop> {
    let engine = Engine::connect().await?;
    let image = image();
    if engine.image_id(&image).await?.is_none() {
        ui.line("pull", &image);
        let _phase = ui.phase("pull", 0);
        engine.pull(&image).await.with_context(|| format!("cannot pull {image}"))?;
    }
    let inherited = INHERITED.iter().filter_map(|name| Some(format!("{name}={}", variable(name)?)));
    let own = ["DEBIAN_FRONTEND=noninteractive".to_owned(), format!("TMPDIR={}", Workshop::FOLDER)];
    let started = Workshop::start(&engine, &image, Access::Network, inherited.chain(own).collect());
    started.await.with_context(|| format!("cannot start {image}"))
}

impl Apt {
    pub(super) fn is_in_container(&self) -> bool {
        self.container.is_some()
    }

    /// Writes a file for the commands.
    pub(super) async fn write(&self, name: &str, bytes: Vec<u8>) -> anyhow::Result<()> {
        match &self.container {
            Some(container) => Ok(container.write(name, bytes).await?),
            None => Ok(fs::write(self.folder.path().join(name), bytes)?),
        }
    }

    /// Returns the path on this machine of a file or folder that the commands have made.
    pub(super) async fn result(&self, name: &str) -> anyhow::Result<PathBuf> {
        if let Some(container) = &self.container {
            container.copy_out(name, self.folder.path()).await?;
        }
        Ok(self.folder.path().join(name))
    }

    /// Runs a shell script. The first command that fails ends it.
    pub(super) async fn script(&self, script: &str) -> anyhow::Result<()> {
        self.run(&["/bin/sh", "-ec", script]).await
    }

    /// Downloads the lists of a release of Debian, or without one, those of the machine's own
    /// sources. `installed` is dpkg's status file of the system that the packages are for.
    pub(super) async fn update(&self, suite: Option<&str>, installed: &[u8]) -> anyhow::Result<()> {
        let here =
            if self.is_in_container() { Workshop::FOLDER.as_ref() } else { self.folder.path() };
        let mut places = vec![
            ("State::Lists", "lists"),
            ("State::status", "status"),
            ("Cache", "cache"),
            ("Cache::archives", "debs"),
        ];
        if let Some(suite) = suite {
            self.write("sources.list", source(suite).into()).await?;
            places.extend([("Etc::sourcelist", "sources.list"), ("Etc::sourceparts", "empty")]);
        }
        let line = |(key, name)| format!("Dir::{key} \"{}\";\n", here.join(name).display());
        // apt's own user cannot write to the temporary folder.
        let settings =
            places.into_iter().map(line).collect::<String>() + "APT::Sandbox::User \"\";\n";
        self.write("apt.conf", settings.into()).await?;
        self.write("status", installed.to_vec()).await?;
        let kept = here.with_file_name(format!("lists-{}", suite.unwrap_or("own")));
        if !self.is_in_container() {
            // With the lists of an earlier run, apt downloads only what has changed.
            drop(fs::rename(&kept, here.join("lists")));
        }
        self.script("mkdir -p lists/partial debs/partial cache empty").await?;
        // Without this option, a source that cannot be reached is only a warning.
        self.get(&["update", "-o", "APT::Update::Error-Mode=any"]).await?;
        if !self.is_in_container() {
            self.kept_lists.get_or_init(|| kept);
        }
        Ok(())
    }

    /// Runs `apt-get` after [`Apt::update`]. An installation puts its downloads into `debs`.
    pub(super) async fn get(&self, words: &[&str]) -> anyhow::Result<()> {
        self.run(&[&["apt-get", "-q", "-c", "apt.conf"], words].concat()).await
    }

    /// Builds a root file system with these options of `mmdebstrap`. Returns its tar archive.
    pub(super) async fn bootstrap(&self, suite: &str, options: &[&str]) -> anyhow::Result<PathBuf> {
        if self.is_in_container() {
            self.run(&["/bin/sh", "-c", INSTALL_MMDEBSTRAP, "sh", &mirror()]).await?;
        }
        self.run(&[&["mmdebstrap"], options, &[suite, "root.tar", &source(suite)]].concat())
            .await?;
        self.result("root.tar").await
    }

    /// Runs a command to its end. An error holds the line that tells the cause.
    async fn run(&self, words: &[&str]) -> anyhow::Result<()> {
        let name = words[0];
        let mut log = Vec::new();
        let has_succeeded = if let Some(container) = &self.container {
            container.run(words, |piece| log.extend(piece)).await?
        } else {
            let mut command = Command::new(name);
            command.args(&words[1..]).current_dir(&self.folder).stdin(Stdio::null());
            let tmp = std::env::temp_dir();
            let usual_tmp = permissions::are_inherited(&tmp).then(|| UsualTmp::below(&tmp));
            let usual_tmp = usual_tmp.transpose().context("cannot make a temporary directory")?;
            if let Some(usual) = &usual_tmp {
                command.env("TMPDIR", usual.path());
            }
            // `mmdebstrap` removes its mounts and files after Ctrl-C, so it must not be killed.
            let output = command.kill_on_drop(name != "mmdebstrap").output().await;
            let output = output.with_context(|| format!("cannot start {name}"))?;
            log = output.stderr;
            output.status.success()
        };
        if has_succeeded {
            return Ok(());
        }
        let log = String::from_utf8_lossy(&log);
        // apt names the cause in its first error, and only its effects after that.
        let cause = log.lines().find(|line| line.starts_with("E: ")).or(log.trim().lines().last());
        let cause = cause.unwrap_or("it printed nothing").replace(char::is_control, " ");
        Err(if name == "/bin/sh" { anyhow!(cause) } else { anyhow!("{name} failed: {cause}") })
    }
}
