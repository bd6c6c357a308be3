//! Collects the files of a node: programs, their libraries and a minimal system.

use std::path::{Path, PathBuf};

use super::layer::{Entries, Entry, with_parents};
use super::libraries::Program;
use super::sources::Given;
use super::{busybox, elf};
use crate::project;

const AGENT: &str = project::from_root(project::AGENT_PATH);

/// The image's two layers, and the files that they were read from.
pub(crate) struct Contents {
    /// The lower layer: etcd, busybox, libraries and basic system files such as `/etc/passwd`.
    pub base: Entries,
    /// The upper layer: the agent's binary, and the libraries that only the agent needs.
    pub agent: Entries,
    /// The files on this machine that the image is built from. The toolkit later checks these files
    /// to see whether the image is out of date.
    pub inputs: Vec<PathBuf>,
}

/// The configuration files in the nodes' image, as path and content. They define the users `root`
/// and `nobody`, and an empty graph. Host names are resolved through `/etc/hosts` and the engine's
/// DNS server.
const TEXTS: [(&str, &str); 6] = [
    ("etc/passwd", "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n"),
    ("etc/group", "root:x:0:\nnogroup:x:65534:\n"),
    ("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n"),
    ("etc/hosts", "127.0.0.1 localhost\n"),
    (project::from_root(project::GRAPH), project::EMPTY_GRAPH),
    ("etc/os-release", "ID=quorate-node\nNAME=\"quorate node\"\nPRETTY_NAME=\"quorate node\"\n"),
];

/// Gathers the files for the nodes' image: the programs, their libraries and basic system files.
/// The parameter `given` must hold the path of every program.
///
/// # Errors
/// Fails if a program cannot be read or is not built for the nodes' architecture. Also fails if a
/// library is missing.
pub(crate) fn collect(given: &Given, arch: &str) -> anyhow::Result<Contents> {
    let mut base = Entries::new();
    for (path, text) in TEXTS {
        base.insert(path.to_owned(), Entry::File(0o644, text.as_bytes().to_vec()));
    }
    for (path, mode) in [
        // Podman gives `/` the mode 555 otherwise, and a node lacks the capability to ignore that.
        ("", 0o755),
        ("tmp", 0o1777),
        ("var/tmp", 0o1777),
        ("root", 0o700),
        (project::from_root(project::STATE), 0o700),
        ("run", 0o755),
    ] {
        base.insert(path.to_owned(), Entry::Folder(mode));
    }
    let mut inputs = Vec::new();
    let programs = [
        (&given.etcd, "usr/bin/etcd"),
        (&given.etcdctl, "usr/bin/etcdctl"),
        (&given.busybox, "bin/busybox"),
    ];
    for (source, target) in programs {
        let Some(source) = source else { continue };
        inputs.extend(add_program(&mut base, source, target, arch)?);
    }
    let mut agent = Entries::new();
    if let Some(source) = &given.agent {
        inputs.extend(add_program(&mut agent, source, AGENT, arch)?);
    }
    agent.retain(|path, entry| base.get(path) != Some(entry));
    Ok(Contents { base: with_parents(base), agent: with_parents(agent), inputs })
}

/// Builds an image layer with only the chosen programs, the files that they need, and `/tmp`.
///
/// # Errors
/// The same as for [`collect`].
pub(crate) fn programs(chosen: &[(&PathBuf, &str)], arch: &str) -> anyhow::Result<Entries> {
    let mut entries = Entries::new();
    entries.insert("tmp".to_owned(), Entry::Folder(0o1777));
    for (source, target) in chosen {
        add_program(&mut entries, source, target, arch)?;
    }
    Ok(with_parents(entries))
}

/// Returns an image layer that contains only `/run`. The image with the network tools (`nft` and
/// `tc`) needs no agent, so it has this layer instead of the agent's layer.
pub(crate) fn nothing() -> Entries {
    with_parents(Entries::from([("run".to_owned(), Entry::Folder(0o755))]))
}

/// Adds a program and the files that it needs. Returns their paths on this machine.
fn add_program(
    entries: &mut Entries,
    source: &Path,
    target: &str,
    arch: &str,
) -> anyhow::Result<Vec<PathBuf>> {
    let program = Program::read(source, arch)?;
    let inputs = program.libraries()?.into_values().chain([source.to_owned()]).collect();
    let bytes = match program.own_libraries() {
        Some(_) => program.bundle_libraries("/.debian", entries)?,
        None => program.share_libraries(entries)?,
    };
    let bytes = if target == AGENT { elf::cut(bytes) } else { bytes };
    entries.insert(target.to_owned(), Entry::File(0o755, bytes));
    if target == "bin/busybox" {
        let link = |applet| (format!("bin/{applet}"), Entry::Link("busybox".to_owned()));
        entries.extend(busybox::applets(source).into_iter().map(link));
    }
    Ok(inputs)
}
