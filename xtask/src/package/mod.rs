//! `cargo xtask package`: creates a Debian package and a tarball. They hold the agent, its service,
//! etcd, shell completions, manual pages and an example. A second pair holds `quorate-book`.

mod book;
mod deb;
mod etcd;
mod files;
mod systems;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::Context as _;

use etcd::BundledEtcd;
use lab::image::{self, portable::Compiler};
use lab::paths::{self, Exit};
use lab::ui::Ui;

/// The arguments of `cargo xtask package`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cargo xtask package
  cargo xtask package --portable
  cargo xtask package --out /tmp/packages
  sudo apt install ./target/package/quorate_*.deb
  sudo apt install ./target/package/book/quorate-book_*.deb

The programs are fully optimised, which takes much longer than `cargo build`. \
The agent's packages bring an official release of etcd, which `packaging/etcd` downloads and \
verifies. Where that release cannot be reached, they bring the etcd of Debian sid instead. \
With --agent, only the given programs are packaged. The package's version \
number includes the time of the last commit. So apt treats a package from newer code as an \
upgrade.")]
pub(crate) struct Args {
    /// Directory for the packages [default: target/package]
    #[arg(long, value_name = "DIR", env = "QUORATE_PACKAGE_DIR", hide_env_values = true)]
    out: Option<PathBuf>,
    /// Package this quorate binary instead of building one
    #[arg(long, value_name = "PATH", env = "QUORATE_AGENT", hide_env_values = true)]
    agent: Option<PathBuf>,
    /// Package this quorate-book binary instead of building one
    #[arg(long, value_name = "PATH")]
    book_program: Option<PathBuf>,
    /// Compile in a container with Debian 12, for servers that are older than this machine. This
    /// needs Docker or Podman, and Rust from rustup
    #[arg(long, conflicts_with = "agent")]
    portable: bool,
    /// Fail if the official release of etcd cannot be reached, instead of packaging Debian's etcd
    #[arg(long)]
    require_etcd_release: bool,
    #[command(flatten)]
    debian_image: image::DebianImage,
    /// Print the paths of the packages as JSON
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(crate) fn run(mut args: Args) -> anyhow::Result<ExitCode> {
    let ui = Ui::new(args.json, false);
    args.debian_image.select();
    if !args.portable {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let etcd = runtime.block_on(etcd::choose(args.require_etcd_release, ui))?;
        return pack(args, &etcd, ui);
    }
    lab::interrupt::block_on(async move |_| {
        let etcd = etcd::choose(args.require_etcd_release, ui).await?;
        let compiler = Compiler::start(&ui).await?;
        args.agent = Some(compiler.build("quorate", "dist").await?);
        if args.book_program.is_none() {
            args.book_program = Some(compiler.build("quorate-book", book::PROFILE).await?);
        }
        pack(args, &etcd, ui)
    })
}

/// Builds the programs that `args` does not name on this machine, and writes the packages.
fn pack(args: Args, etcd: &BundledEtcd, ui: Ui) -> anyhow::Result<ExitCode> {
    let builds_all = args.agent.is_none();
    let agent = match args.agent {
        Some(agent) => agent,
        None => {
            ui.line("agent", "building with all optimisations; this takes a long time");
            image::dist_agent()?
        }
    };
    let version = version();
    let folder = match args.out {
        Some(folder) => folder,
        None => {
            // Delete earlier packages, so that a pattern such as `quorate_*.deb` matches one file.
            let own = paths::target().join("package");
            std::fs::remove_dir_all(&own).or_else(absent)?;
            own
        }
    };
    std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    let work = tempfile::tempdir().context("cannot make a temporary directory")?;
    let tree = work.path().join(format!("quorate-{version}"));
    files::collect(&agent, &tree)?;
    for (source, place, mode) in &etcd.files {
        let bytes = std::fs::read(source).with_context(|| source.display().to_string())?;
        files::put(&tree.join(place), &bytes, *mode)?;
    }
    let tarball = tarball(&tree, &folder)?;
    ui.line("tarball", &tarball.display().to_string());
    deb::add_service(&tree)?;
    let deb = deb::build(&deb::AGENT, &agent, &tree, &version, &folder)?;
    ui.line("deb", &deb.display().to_string());
    let glibc = image::c_library(&std::fs::read(&agent)?);
    ui.line("runs on", &systems::describe(glibc));
    ui.line("next", &format!("sudo apt install {}", deb.display()));
    let mut paths = serde_json::json!({"version": version, "deb": deb, "tarball": tarball});
    paths["glibc"] = glibc.map(|minor| format!("2.{minor}")).into();
    paths["etcd_release"] = etcd.release.clone().into();
    let program = match args.book_program {
        None if builds_all => Some(book::optimised(ui)?),
        given => given,
    };
    if let Some(program) = program {
        // A directory of its own keeps `*.deb` in `folder` a pattern for the agent's package.
        paths["book"] = book::pack(&program, &version, &folder.join("book"), ui)?;
    }
    if args.json {
        println!("{paths}");
    }
    Ok(ExitCode::SUCCESS)
}

fn absent(failure: std::io::Error) -> std::io::Result<()> {
    match failure.kind() {
        std::io::ErrorKind::NotFound => Ok(()),
        _ => Err(failure),
    }
}

/// The package version: the workspace's version, followed by `+` and the time of the last commit.
fn version() -> String {
    let mut git = Command::new("git");
    // Set `safe.directory`, because the clone may belong to another user.
    git.arg("-c").arg(format!("safe.directory={}", paths::root().display()));
    git.args(["log", "-1", "--format=%cd", "--date=format-local:%Y%m%d%H%M%S"]);
    let commit = git.env("TZ", "UTC").current_dir(paths::root()).output();
    let commit = commit.ok().filter(|output| output.status.success());
    match commit.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()) {
        Some(time) => format!("{}+{time}", env!("CARGO_PKG_VERSION")),
        None => env!("CARGO_PKG_VERSION").to_owned(),
    }
}

/// Packs the files below `tree` into a tarball. In the tarball, root owns all files, and the modes
/// of directories do not depend on the current umask. The tarball leaves out `etc`, so that
/// unpacking it never overwrites an administrator's edits.
fn tarball(tree: &Path, folder: &Path) -> anyhow::Result<PathBuf> {
    let name = tree.file_name().context("the folder to pack has no name")?.to_string_lossy();
    let path = folder.join(format!("{name}-{}-linux.tar.gz", std::env::consts::ARCH));
    let mut tar = tar();
    tar.args(["--mode=u=rwX,go=rX", "--exclude=*/etc"]);
    tar.arg("--file").arg(&path).arg("--directory").arg(tree.with_file_name("")).arg(&*name);
    finish(tar)?;
    Ok(path)
}

/// The start of a command that writes a compressed archive, in which root owns all files.
fn tar() -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--format=gnu", "--sort=name"]);
    tar.args(["--owner=root:0", "--group=root:0"]);
    tar
}

/// Runs a program, waits for it to exit, and returns its standard output.
///
/// # Errors
/// Fails if the program does not start or exits with an error. In the second case, the message
/// includes the program's stderr.
fn finish(mut command: Command) -> anyhow::Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("cannot start {name}"))?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(Exit::error(Exit::FAILED, format!("{name} failed: {}", why.trim())));
    }
    String::from_utf8(output.stdout).with_context(|| format!("the output of {name} is not UTF-8"))
}
