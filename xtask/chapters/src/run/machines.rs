//! Starts nodes without an agent, and gives them the addresses and the files that a header names.

use std::net::Ipv4Addr;

use super::own_addresses::OwnAddresses;
use super::{Cluster as _, HOME, Real, requirements};
use crate::document::Chapter;
use crate::document::header::Machines;
use crate::project::{Project, directory, inputs};
use crate::record;
use lab::Lab;
use lab::engine::FileEntry;
use lab::ui::Ui;

/// Nodes that have just started.
pub(super) struct StartedMachines {
    pub(super) lab: Lab,
    /// Their addresses, if they have those of the text.
    pub(super) own: Option<OwnAddresses>,
    /// Tells the user why they do not, although the header names some.
    pub(super) note: Option<String>,
}

pub(super) fn start(
    project: &Project,
    chapter: &Chapter,
    settings: &Machines,
    name: &str,
) -> anyhow::Result<StartedMachines> {
    let header = &chapter.header;
    let mut aliases = Vec::new();
    for (host, node) in &settings.hosts {
        if host.parse::<Ipv4Addr>().is_err()
            && let Some((_, number)) = header.names.iter().zip(1..).find(|(name, _)| *name == node)
        {
            aliases.push((host.clone(), number));
        }
    }
    let machines = lab::Machines {
        names: header.names.clone(),
        aliases,
        addresses: None,
        image: requirements::image(project, chapter, Ui::new(false, true))?,
        systemd: settings.systemd,
        internet: settings.internet,
        net_admin: settings.net_admin,
        ssh: settings.ssh,
    };
    let start = |addresses| {
        let machines = lab::Machines { addresses, ..machines.clone() };
        Lab::of_machines(name.to_owned(), machines, project.logs(&chapter.name))
    };

    let obstacle = match OwnAddresses::of(header, &chapter.source.text()) {
        None => return Ok(StartedMachines { lab: start(None)?, own: None, note: None }),
        Some(Err(why)) => why,
        Some(Ok(_)) if settings.internet => {
            "with `internet = true`, their traffic could leave the nodes".to_owned()
        }
        Some(Ok(_)) if !lab::has_own_switches()? => "this needs Docker".to_owned(),
        // Only the attempt shows whether the kernel has macvlan devices.
        Some(Ok(own)) => match start(Some(own.for_lab())) {
            Ok(lab) => return Ok(StartedMachines { lab, own: Some(own), note: None }),
            Err(failure) => format!("{failure:#}"),
        },
    };

    let note = format!(
        "{}: the nodes cannot have the addresses in `hosts`: {obstacle}; so these are translated \
         in commands, files and output",
        chapter.source.at(0)
    );
    Ok(StartedMachines { lab: start(None)?, own: None, note: Some(note) })
}

/// The programs and the directory of the project.
#[derive(Default)]
pub(super) struct NodeFiles {
    /// The content of each program, by its path on a node.
    programs: Vec<(String, Vec<u8>)>,
    directory: Vec<FileEntry>,
}

impl NodeFiles {
    pub(super) fn read(
        project: &Project,
        chapter: &Chapter,
        settings: &Machines,
    ) -> anyhow::Result<NodeFiles> {
        let mut programs = Vec::new();
        for path in &settings.programs {
            let to = format!("/usr/local/bin/{}", path.rsplit('/').next().unwrap_or(path));
            programs.push((to, inputs::read(project, chapter, path)?));
        }
        Ok(NodeFiles { programs, directory: directory::entries(project, chapter)? })
    }

    /// Copies them to each node.
    pub(super) fn copy_to(&self, cluster: &Real) -> anyhow::Result<()> {
        let mut entries = self.directory.clone();
        for entry in &mut entries {
            entry.path = format!("{}/{}", HOME.trim_start_matches('/'), entry.path);
            if record::is_text(&entry.bytes)
                && let Ok(text) = str::from_utf8(&entry.bytes)
            {
                entry.bytes = cluster.localise(text).into_bytes();
            }
        }

        for node in cluster.nodes() {
            for (path, bytes) in &self.programs {
                cluster.lab().upload(&node, path, bytes, 0o755)?;
            }
            if !entries.is_empty() {
                cluster.lab().upload_all(&node, &entries)?;
            }
        }
        Ok(())
    }
}
