//! Downloads the Debian packages of a site on this machine, because the nodes may be offline. Each
//! download becomes an *archive*, which is added to the local repository of every node.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use lab::{Debian, Lab};

use crate::dev::screen::Screen;
use crate::dev::site::Plan;
use crate::trial::{self, COMMAND_LIMIT};

/// Adds the packages on its input to the node's repository. If the agent holds the lock of apt, it
/// updates the lists itself when it misses a package.
const ADD_PACKAGES: &str = r#"set -e; new=$(mktemp -d); tar -xmf - -C "$new"
find "$new" -name '*.deb' -exec repo-add {} +; rm -r "$new"; apt-get -qq update || true"#;

/// The packages that the nodes can install.
pub(super) struct Packages {
    /// The names of those in the image and in `archives`.
    available: BTreeSet<String>,
    /// The downloads since the start, oldest first.
    pub(super) archives: Vec<PathBuf>,
}

impl Packages {
    pub(super) fn of_image(image: &Debian) -> Packages {
        let available = image.offered().into_iter().map(str::to_owned).collect();
        Packages { available, archives: Vec::new() }
    }

    /// Downloads the packages of `plan` that are not available yet, as one new archive. The error
    /// is a message for the user, which says where the site names these packages.
    pub(super) fn download_missing(
        &mut self,
        plan: &Plan,
        screen: &mut Screen,
    ) -> Result<(), String> {
        let mut missing = BTreeSet::new();
        let mut places = Vec::new();
        for (name, place) in &plan.package_places {
            if !self.available.contains(name) && lab::package_name(name).is_ok() {
                missing.insert(name.as_str());
                places.push(format!("pkg[{name}] ({place})"));
            }
        }
        if missing.is_empty() {
            return Ok(());
        }

        let names = Vec::from_iter(missing.iter().copied()).join(", ");
        screen.begin(&format!("Fetching {names} from Debian"));
        let archive = lab::package_archive(&missing, screen.ui).map_err(|error| {
            format!(
                "error: cannot download {}\n{error:#}\n\
                 For a package from another source, pass --online and --foreign-package NAME.",
                places.join(", ")
            )
        })?;

        self.archives.push(archive);
        self.available.extend(missing.into_iter().map(str::to_owned));
        Ok(())
    }
}

/// Adds the packages in `archive` to the repository of a node.
pub(super) fn send_archive(lab: &Lab, host: &str, archive: &Path) -> anyhow::Result<()> {
    let bytes =
        std::fs::read(archive).with_context(|| format!("cannot read {}", archive.display()))?;
    let output = lab.exec_with_input(host, ADD_PACKAGES, &bytes, COMMAND_LIMIT)?;
    trial::must_succeed(output)?;
    Ok(())
}
