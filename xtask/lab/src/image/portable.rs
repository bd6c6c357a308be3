//! Compiles programs of this workspace in a container of Debian 12, so that they need no newer
//! glibc than that release has.
//!
//! The container has Debian's C compiler and no network. It can read this machine's Rust, the
//! checkout, and the sources of the libraries.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};

use super::apt::{self, Apt, Purpose};
use super::archive::{self, Runtime};
use crate::engine::{Access, Engine, Workshop};
use crate::paths::{self, Exit};
use crate::project::BUILD_IMAGE;
use crate::ui::Ui;

const SUITE: &str = "bookworm";
const BOOTSTRAP: [&str; 3] = ["--variant=essential", "--format=tar", "--include=gcc,libc6-dev"];
const RUNTIME: Runtime =
    Runtime { environment: &["PATH=/rust/bin:/usr/bin"], stop_signal: "SIGTERM" };
const CARGO_SETTINGS: &str = r#"source.crates-io.replace-with = "copies"
source.copies.directory = "/libraries"
"#;

/// A container that is ready to compile.
pub struct Compiler {
    container: Workshop,
    _libraries: tempfile::TempDir,
}

impl Compiler {
    /// Starts the container. Builds its image if the engine lacks it.
    ///
    /// # Errors
    /// Fails without a container engine on this machine, or if its Rust does not run on Debian 12.
    pub async fn start(ui: &Ui) -> anyhow::Result<Compiler> {
        let engine = Engine::connect().await?;
        std::fs::create_dir_all(folder())?;
        let image = image(&engine, ui).await?;
        let libraries = tempfile::tempdir_in(folder())?;
        ui.line("sources", "copying the libraries");
        let mut vendor = paths::cargo();
        vendor.args(["vendor", "--locked", "--quiet", "--respect-source-config"]);
        vendor.arg(libraries.path());
        output(vendor).await?;
        let mut rustc = Command::new("rustc");
        rustc.arg("--print=sysroot");
        let rust = output(rustc).await?;
        let folders = [
            (Path::new(rust.trim()), "/rust"),
            (paths::root(), "/source"),
            (libraries.path(), "/libraries"),
        ];
        let folders = folders.map(|(here, there)| (here.display().to_string(), there));
        let home = vec![format!("CARGO_HOME={}", Workshop::FOLDER)];
        let container =
            Workshop::start(&engine, &image, Access::Folders(folders.into()), home).await?;
        if !container.run(&["/bin/sh", "-c", "rustc --version && cargo --version"], |_| ()).await? {
            let text = format!(
                "the Rust in {} does not run in a container of Debian 12; install Rust with \
                 rustup, and use a container engine on this machine",
                rust.trim()
            );
            return Err(Exit::error(Exit::MISSING, text));
        }
        container.write("config.toml", CARGO_SETTINGS.into()).await?;
        Ok(Compiler { container, _libraries: libraries })
    }

    /// Builds the program of `package`, and returns its path on this machine.
    ///
    /// # Errors
    /// Fails if it does not compile. The output of cargo goes to the terminal.
    pub async fn build(&self, package: &str, profile: &str) -> anyhow::Result<PathBuf> {
        let mut cargo = vec!["env", "--chdir=/source", "cargo", "build", "--frozen"];
        cargo.extend([
            "--target-dir",
            Workshop::FOLDER,
            "--profile",
            profile,
            "--package",
            package,
        ]);
        let is_built = self.container.run(&cargo, |text| drop(std::io::stderr().write_all(text)));
        ensure!(is_built.await?, "{package} does not build in a container of Debian 12");
        self.container.copy_out(&format!("{profile}/{package}"), &folder()).await?;
        Ok(folder().join(package))
    }
}

fn folder() -> PathBuf {
    paths::target().join("portable")
}

async fn image(engine: &Engine, ui: &Ui) -> anyhow::Result<String> {
    let key = archive::key(format!("{SUITE}{BOOTSTRAP:?}{RUNTIME:?}").as_bytes());
    let tag = format!("{BUILD_IMAGE}:{key}");
    if engine.image_id(&tag).await?.is_none() {
        let way = Purpose::System.way();
        ui.line("debian", &format!("building Debian 12 {way}; this takes a minute, once"));
        let build = async |apt: &Apt| Ok(std::fs::read(apt.bootstrap(SUITE, &BOOTSTRAP).await?)?);
        let layers = vec![apt::with(Purpose::System, &folder(), ui, build).await?];
        let tags = std::slice::from_ref(&tag);
        engine
            .load_image(archive::pack_layers(layers, &RUNTIME, super::arch(), &key, tags)?)
            .await?;
    }
    Ok(tag)
}

/// Runs a command in the checkout, and returns its output. Its errors go to the terminal.
async fn output(command: Command) -> anyhow::Result<String> {
    let name = command.get_program().display().to_string();
    let mut command = tokio::process::Command::from(command);
    command.current_dir(paths::root()).stdout(Stdio::piped()).kill_on_drop(true);
    let child = command.spawn().with_context(|| format!("cannot start {name}"))?;
    let output = child.wait_with_output().await?;
    ensure!(output.status.success(), "{name} failed");
    Ok(String::from_utf8(output.stdout)?)
}
