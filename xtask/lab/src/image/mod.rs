//! `cargo xtask image`: builds the container image of the nodes. It uses files on this machine, and
//! needs no Dockerfile. Only a machine without apt needs a registry; see `apt`.
//!
//! The image has two layers. The lower layer holds etcd, busybox and libraries. The upper layer
//! holds the agent. The digest of both layers is called the image's key. The key also serves as the
//! image's tag. The inputs of the last build are recorded in the target folder, so checking an
//! unchanged image costs only a few dozen `stat` calls.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use clap::Subcommand;

use crate::engine::{Endpoint, Engine};
use crate::project::NODE_IMAGE;
use crate::ui::Ui;

mod agent;
mod apt;
mod archive;
mod busybox;
pub(crate) mod debian;
mod elf;
mod fetch;
mod files;
mod layer;
mod libraries;
pub(crate) mod old;
mod permissions;
mod plain;
pub mod portable;
mod sources;
mod stamp;
mod tools;
pub(crate) mod trial;

pub use agent::{optimised as optimised_agent, shim};
pub use apt::DebianImage;
pub(crate) use apt::Purpose;
pub(crate) use archive::{IMAGE_KEY, LABELS};
pub use debian::{Debian, package_name, system as debian_system};
pub use elf::{c_library, cut};
pub use fetch::{
    BundledFile, SUITES, arch, debian_etcd, etcd_archive, etcd_files, etcd_of_release,
};
pub use sources::{Given, RELEASE_VARIABLE};
pub use tools::tools;

/// The arguments of `cargo xtask image`.
#[derive(clap::Args)]
#[command(after_help = "\
The programs for the nodes are downloaded with apt, and kept in target/tools. No download is \
needed if etcd, etcdctl and a static busybox are in your PATH. To take etcd and busybox from one \
Debian release, set XTASK_PROGRAMS_FROM to bookworm, trixie or sid.

Nodes with Debian are built with this machine's packages mmdebstrap, uidmap and \
debian-archive-keyring, or else in a container. The first build takes about a minute. To get newer \
packages, delete target/tools/debian and remove the images localhost/quorate-debian.")]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Build the image and load it into Docker or Podman
    Build(Build),
    /// Write target/etcd.tar.gz for `quorate host add --etcd`, with a version of etcd that enforces
    /// permissions
    Etcd,
}

#[derive(clap::Args)]
struct Build {
    #[command(flatten)]
    given: Given,
    /// List the programs that the image would contain, without building it
    #[arg(long)]
    plan: bool,
}

/// An image for the nodes, ready to be loaded. The nodes can be containers or plain processes.
pub struct Prepared {
    /// The digest of the image's layers.
    pub key: String,
    /// The image's tag, as `repository:key`.
    pub tag: String,
    given: Given,
    /// The image's tar archive, which is built as a side effect of computing the digest. `None` if
    /// the digest came from the cache.
    archive: Option<Vec<u8>>,
    debian: Option<Debian>,
}

/// The result of loading an image for the nodes. The nodes can be containers or plain processes.
pub struct Loaded {
    /// Size in bytes.
    pub size: i64,
    /// Whether this run had to load the image. `false` if the engine already had it.
    pub fresh: bool,
}

/// Runs the command.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let Verb::Build(build) = args.verb else {
        return crate::interrupt::block_on(async |_| {
            etcd_archive().await?;
            Ui::new(false, false).line("archive", "target/etcd.tar.gz");
            Ok(ExitCode::SUCCESS)
        });
    };
    build.given.debian_image.select();
    crate::interrupt::block_on(async move |_| {
        let ui = Ui::new(false, false);
        let engine = Engine::connect().await?;
        if build.plan {
            return plan(&engine, &build.given, &ui);
        }
        let start = Instant::now();
        let mut image = prepare(&engine, &build.given, None, &ui).await?;
        let loaded = ensure(&engine, &mut image, &ui).await?;
        // The Compose files use the tag `latest`. If the engine already had this image, the tag may
        // point to an image that was loaded later.
        engine.tag_image(&image.tag, NODE_IMAGE, "latest").await?;
        report(&ui, &image, &loaded, start);
        Ok(ExitCode::SUCCESS)
    })
}

/// Prints the image's tag and size, and whether it was loaded.
pub fn report(ui: &Ui, image: &Prepared, loaded: &Loaded, start: Instant) {
    let size = loaded.size / 1_000_000;
    match loaded.fresh {
        true => ui.line(
            "image",
            &format!("{}  {size} MB  loaded  {:.1} s", image.tag, start.elapsed().as_secs_f64()),
        ),
        false => ui.line("image", &format!("{}  {size} MB  present", image.tag)),
    }
}

fn plan(engine: &Engine, given: &Given, ui: &Ui) -> anyhow::Result<ExitCode> {
    let found = sources::find(given, &engine.about().arch)?;
    for (what, place) in [
        ("etcd", found.etcd.as_ref()),
        ("etcdctl", found.etcdctl.as_ref()),
        ("busybox", found.busybox.as_ref()),
    ] {
        let place = place.map_or(
            format!("to be fetched {} into the target folder", Purpose::of_programs().way()),
            |p| p.display().to_string(),
        );
        ui.line(what, &place);
    }
    let state = match agent::fresh(given) {
        Some(path) => path.display().to_string(),
        None => format!("to be built: {}", agent::COMMAND),
    };
    ui.line("agent", &state);
    Ok(ExitCode::SUCCESS)
}

/// What a dry run (`--plan`) can find out about the nodes' image.
pub enum Planned {
    /// The image's digest is known, because no program has to be built or fetched first.
    Known(Prepared),
    /// The image's digest cannot be computed yet, because programs must be fetched or built first.
    /// Each string describes one such step, for example "build the agent". A dry run prints the
    /// word "would" before each string.
    Unknown(Vec<String>),
}

/// A dry run of [`prepare`]. Reports missing programs instead of building or fetching them.
pub async fn planned(
    engine: &Engine,
    given: &Given,
    debian: Option<&Debian>,
    ui: &Ui,
) -> anyhow::Result<Planned> {
    let arch = if engine.is_local() { fetch::arch() } else { &engine.about().arch };
    let found = sources::find(given, arch)?;
    let complete = if engine.is_local() { found.etcd.is_some() } else { found.complete() };
    let fetch =
        format!("fetch etcd and busybox {} into the target folder", Purpose::of_programs().way());
    let mut steps = Vec::new();
    steps.extend((!complete).then_some(fetch));
    let fresh = agent::fresh(given).is_some();
    steps.extend((!fresh).then(|| format!("build the agent: {}", agent::COMMAND)));
    match steps.is_empty() {
        true => Ok(Planned::Known(prepare(engine, given, debian, ui).await?)),
        false => Ok(Planned::Unknown(steps)),
    }
}

/// Finds the programs for the nodes' image, and computes the digest that identifies the image. If
/// necessary, this function builds the agent and fetches missing programs. The call is quick if
/// nothing has changed since the last build. With `debian`, the image holds Debian and systemd.
pub async fn prepare(
    engine: &Engine,
    given: &Given,
    debian: Option<&Debian>,
    ui: &Ui,
) -> anyhow::Result<Prepared> {
    if debian.is_some() {
        debian::check(engine)?;
    }
    if engine.is_local() {
        return plain::prepare(given, ui).await;
    }
    let arch = engine.about().arch.clone();
    let programs = programs_without_agent(given, &arch, ui).await?;
    let agent = match agent::fresh(given) {
        Some(path) => path,
        None => {
            ui.line("agent", &format!("building: {}", agent::COMMAND));
            agent::build().await?
        }
    };
    let given = Given { agent: Some(agent), bundles_etcd: given.bundles_etcd, ..programs };
    if let Some(debian) = debian {
        return debian::prepare(debian, given);
    }
    if let Some(key) = stamp::recall(&given, &arch) {
        return Ok(named(key, given, None));
    }
    let task = given.clone();
    let built = tokio::task::spawn_blocking(move || build(&task, &arch)).await??;
    Ok(named(built.key, given, Some(built.bytes)))
}

/// Does those steps of [`prepare`] and [`ensure`] that need no agent, so that they can run while
/// cargo compiles it.
pub(crate) async fn prefetch(
    engine: &Engine,
    given: &Given,
    debian: Option<&Debian>,
    ui: &Ui,
) -> anyhow::Result<()> {
    if engine.is_local() {
        return etcd_of(given, ui).await.map(drop);
    }
    let arch = &engine.about().arch;
    let programs = programs_without_agent(given, arch, ui).await?;
    if let Some(debian) = debian {
        return debian::prefetch(engine, debian, ui).await;
    }

    // The engine will not unpack the lower layer again. Later, this image is removed as an old one.
    let lower = archive::lower_layer(&files::collect(&programs, arch)?, arch)?;
    ensure(engine, &mut named(lower.key, programs, Some(lower.bytes)), ui).await.map(drop)
}

/// Finds etcd, etcdctl and busybox, and fetches them if one is missing.
async fn programs_without_agent(given: &Given, arch: &str, ui: &Ui) -> anyhow::Result<Given> {
    let mut found = sources::find(given, arch)?;
    if !found.complete() {
        fetch::programs(ui).await?;
        found = sources::find(given, arch)?.checked(arch)?;
    }
    Ok(Given {
        etcd: found.etcd,
        etcdctl: found.etcdctl,
        busybox: found.busybox,
        ..Given::default()
    })
}

/// Returns the path of the agent binary for the nodes. Builds the binary first if it is missing or
/// out of date.
///
/// # Errors
/// Fails if the agent cannot be built.
pub async fn agent_program(given: &Given) -> anyhow::Result<PathBuf> {
    match agent::fresh(given) {
        Some(path) => Ok(path),
        None => agent::build().await,
    }
}

/// Builds the agent for packages and benchmarks, unless it is up to date. Blocks meanwhile.
///
/// # Errors
/// Fails if the agent cannot be built.
pub fn dist_agent() -> anyhow::Result<PathBuf> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(agent::dist())
}

/// Returns the path of an etcd binary to run directly on this machine, outside the nodes. Fetches
/// the binary if it is missing.
///
/// # Errors
/// Fails if etcd is missing and cannot be fetched. The error says what to install.
pub async fn etcd(ui: &Ui) -> anyhow::Result<PathBuf> {
    etcd_of(&Given::from_environment(), ui).await
}

async fn etcd_of(given: &Given, ui: &Ui) -> anyhow::Result<PathBuf> {
    let arch = fetch::arch();
    if let Some(etcd) = sources::find(given, arch)?.etcd {
        return Ok(etcd);
    }
    fetch::programs(ui).await?;
    let etcd = sources::find(given, arch)?.etcd;
    etcd.ok_or_else(|| sources::missing_program("etcd", arch, "missing from the package"))
}

/// Loads the image if the engine does not have it. Then removes old images that no node uses.
pub async fn ensure(engine: &Engine, image: &mut Prepared, ui: &Ui) -> anyhow::Result<Loaded> {
    old::keep(&image.tag);
    if let Some(size) = engine.image_size(&image.tag).await? {
        return Ok(Loaded { size, fresh: false });
    }
    let loaded = match &image.debian {
        Some(debian) => {
            debian::load(engine, debian, image, ui).await?;
            Loaded { size: engine.image_size(&image.tag).await?.unwrap_or_default(), fresh: true }
        }
        None if engine.is_local() => plain::ensure(engine, image).await?,
        None => load(engine, image).await?,
    };
    old::remove(engine, &image.tag).await;
    Ok(loaded)
}

async fn load(engine: &Engine, image: &mut Prepared) -> anyhow::Result<Loaded> {
    let archive = match image.archive.take() {
        Some(archive) => archive,
        None => {
            let (given, arch) = (image.given.clone(), engine.about().arch.clone());
            tokio::task::spawn_blocking(move || build(&given, &arch)).await??.bytes
        }
    };
    engine.load_image(archive).await?;
    // Tag the image again, so that the engine records the time of tagging. `cluster gc` uses this
    // timestamp to find old images. The creation time would not help, because the toolkit gives all
    // its images the same creation time.
    engine.tag_image(&image.tag, NODE_IMAGE, &image.key).await?;
    let size = engine.image_size(&image.tag).await?.unwrap_or_default();
    Ok(Loaded { size, fresh: true })
}

fn named(key: String, given: Given, archive: Option<Vec<u8>>) -> Prepared {
    Prepared { tag: format!("{NODE_IMAGE}:{key}"), key, given, archive, debian: None }
}

fn build(given: &Given, arch: &str) -> anyhow::Result<archive::Built> {
    let contents = files::collect(given, arch)?;
    let built = archive::build(&contents, arch)?;
    let mut inputs: Vec<PathBuf> = contents.inputs;
    inputs.sort();
    stamp::remember(given, arch, &inputs, &built.key);
    Ok(built)
}

/// The address of the container engine, for programs that cannot read Docker contexts.
pub fn engine_address() -> Option<String> {
    Endpoint::current().ok().map(|endpoint| endpoint.address().to_owned())
}

/// Whether something listens at the container engine's address. Does not check whether the engine
/// is suitable.
pub fn engine_listens() -> bool {
    Endpoint::current().is_ok_and(|endpoint| endpoint.listens())
}

/// Lists the programs that the nodes need, so that `doctor` can show them. Each entry holds the
/// program's name, whether it is available, and either its path or a hint on how to get it.
pub(crate) fn inventory(arch: &str, has_engine: bool) -> Vec<(&'static str, bool, String)> {
    let given = Given::from_environment();
    let found = sources::find(&given, arch).ok();
    let fetchable = has_engine || Purpose::of_programs().is_local();
    let program = |what, place: Option<PathBuf>| match (place, fetchable) {
        (Some(path), _) => (what, true, path.display().to_string()),
        (None, true) => (
            what,
            true,
            format!("will be fetched {} into the target folder", Purpose::of_programs().way()),
        ),
        (None, false) => {
            let text =
                sources::missing_program(what, arch, "this machine has no apt-get and no engine");
            (what, false, text.to_string())
        }
    };
    let (etcd, etcdctl, busybox) = match found {
        Some(found) => (found.etcd, found.etcdctl, found.busybox),
        None => (None, None, None),
    };
    let agent = match agent::fresh(&given) {
        Some(path) => path.display().to_string(),
        None => format!("will be built: {}", agent::COMMAND),
    };
    vec![
        program("etcd", etcd),
        program("etcdctl", etcdctl),
        program("busybox", busybox),
        ("agent", true, agent),
    ]
}
