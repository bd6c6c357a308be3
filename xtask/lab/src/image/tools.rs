//! Builds the image of the helper containers that change a node's network. The image contains
//! busybox, `netshim` for delays, and this machine's `nft` and `tc`. The nodes themselves do not
//! need the network tools.

use std::path::PathBuf;

use sha2::{Digest, Sha256};

use super::files::{self, Contents};
use super::{Given, agent, archive, fetch, sources, stamp};
use crate::engine::Engine;
use crate::paths::Exit;
use crate::project::TOOLS_IMAGE;
use crate::ui::Ui;

/// Folders with system programs. A user's `PATH` may not include these folders.
const FOLDERS: &str = "/usr/sbin:/sbin:/usr/bin:/bin";

/// Loads the image for helper containers into the container engine, and returns its tag. This is
/// quick if the engine already has the image.
///
/// Set the parameter `late` if the helper must delay packets. The image then also contains
/// `netshim`, a fallback for kernels without `netem`. Only a Linux machine can build `netshim`. On
/// other operating systems, this function builds the image without `netshim`. The helper can then
/// delay packets only if the kernel has `netem`.
///
/// # Errors
/// Fails if a program is missing or has the wrong architecture. Also fails if `netshim` does not
/// build.
pub async fn tools(engine: &Engine, late: bool) -> anyhow::Result<String> {
    let arch = engine.about().arch.clone();
    let given = Given::from_environment();
    if sources::find(&given, &arch)?.busybox.is_none() {
        fetch::programs(&Ui::new(false, true)).await?;
    }
    let busybox = sources::find(&given, &arch)?.busybox;
    let busybox = busybox
        .ok_or_else(|| sources::missing_program("busybox", &arch, "missing from the package"))?;
    let mut programs = vec![
        (program("nft", "nftables")?, "usr/sbin/nft"),
        (program("tc", "iproute2 (Fedora: iproute-tc)")?, "usr/sbin/tc"),
        (busybox, "bin/busybox"),
    ];
    if late && cfg!(target_os = "linux") {
        // Without a clone, nothing can be built. `quorate-book` is netshim too, under that name.
        let shim = match crate::surroundings::get().toolkit {
            Some(_) => agent::shim().await?,
            None => std::env::current_exe()?,
        };
        programs.push((shim, "usr/sbin/netshim"));
    }
    let seen: Vec<_> = programs.iter().filter_map(|(path, _)| stamp::look(path)).collect();
    let digest = Sha256::digest(serde_json::to_vec(&(&arch, seen))?);
    let key = hex::encode(&digest[..6]);
    let tag = format!("{TOOLS_IMAGE}:{key}");
    if engine.image_size(&tag).await?.is_some() {
        return Ok(tag);
    }
    let (wanted, own) = (tag.clone(), key.clone());
    let bytes = tokio::task::spawn_blocking(move || {
        let chosen: Vec<_> = programs.iter().map(|(path, place)| (path, *place)).collect();
        let base = files::programs(&chosen, &arch)?;
        let contents = Contents { base, agent: files::nothing(), inputs: Vec::new() };
        archive::pack(&contents, &arch, &own, &[wanted])
    })
    .await??;
    engine.load_image(bytes).await?;
    engine.tag_image(&tag, TOOLS_IMAGE, &key).await?;
    Ok(tag)
}

/// Finds a program on this machine. If it is missing, the error suggests installing `package`.
fn program(name: &str, package: &str) -> anyhow::Result<PathBuf> {
    let found = which::which(name).or_else(|_| which::which_in(name, Some(FOLDERS), "/"));
    found.map_err(|_| {
        let text = format!(
            "no {name} on this machine; this network fault needs it. \
             Install the package {package}. Or try partition, pause or kill."
        );
        Exit::error(Exit::MISSING, text)
    })
}
