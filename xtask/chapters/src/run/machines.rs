//! Starts nodes without an agent, and gives them the addresses and the files that a header names.

use std::net::Ipv4Addr;

use super::own_addresses::OwnAddresses;
use super::{Cluster as _, HOME, Real, requirements};
use crate::document::Chapter;
use crate::document::header::Machines;
use crate::project::{Project, directory, inputs};
use crate::record;
use lab::Lab;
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

/// Copies the programs and the directory of the project to each node.
pub(super) fn copy_files(
    project: &Project,
    chapter: &Chapter,
    settings: &Machines,
    cluster: &Real,
) -> anyhow::Result<()> {
    for path in &settings.programs {
        let bytes = inputs::read(project, chapter, path)?;
        let to = format!("/usr/local/bin/{}", path.rsplit('/').next().unwrap_or(path));
        for node in &chapter.header.names {
            cluster.lab().upload(node, &to, &bytes, 0o755)?;
        }
    }

    let mut entries = directory::entries(project, chapter)?;
    for entry in &mut entries {
        entry.path = format!("{}/{}", HOME.trim_start_matches('/'), entry.path);
        if record::is_text(&entry.bytes)
            && let Ok(text) = str::from_utf8(&entry.bytes)
        {
            entry.bytes = cluster.localise(text).into_bytes();
        }
    }
    if !entries.is_empty() {
        for node in &chapter.header.names {
            cluster.lab().upload_all(node, &entries)?;
        }
    }
    Ok(())
}
