//! Finds out whether this host can run etcd.

use crate::StartError;
use crate::etcd::flags::Version;
use crate::runtime::Config;
use crate::runtime::etcd::process::{self, Found, Program};
use crate::runtime::state_folder::StateFolder;
use crate::startup::EtcdAvailability;

/// Whether this host can run etcd.
pub(super) enum EtcdInstallation {
    /// The host can run this etcd program.
    Usable(Program),
    /// `--no-server` forbids running etcd.
    Forbidden,
    /// The host has no usable etcd program. The string says why.
    Missing(String),
    /// The installed etcd is too new for this host's data, or too old for its cluster. The string
    /// says what to do.
    Unsuitable(String),
}

impl EtcdInstallation {
    /// Finds the etcd program and checks its version, at the lowest CPU priority unless
    /// `is_urgent`. Fails if the user specified a program that is missing or too old.
    pub(super) async fn find(
        config: &Config,
        is_urgent: bool,
    ) -> Result<EtcdInstallation, StartError> {
        if config.flags.no_server {
            return Ok(EtcdInstallation::Forbidden);
        }
        match process::find(config.etcd_path.as_deref(), is_urgent).await? {
            Found::Program(program) => Ok(EtcdInstallation::Usable(program)),
            Found::Nothing(why) => Ok(EtcdInstallation::Missing(why)),
        }
    }

    /// Converts this value to the input of [`crate::startup::decide`].
    pub(super) fn availability(&self) -> EtcdAvailability {
        match self {
            EtcdInstallation::Usable(_) => EtcdAvailability::Usable,
            EtcdInstallation::Forbidden => EtcdAvailability::Forbidden,
            EtcdInstallation::Missing(_) | EtcdInstallation::Unsuitable(_) => {
                EtcdAvailability::Missing
            }
        }
    }
}

/// Returns an error message if `program` cannot use the existing data, because the upgrade would
/// skip a version.
///
/// Downgrades are left to etcd. They work as long as another member still runs the older version,
/// and this function does not know the other members' versions.
pub(super) fn reason_upgrade_skips_version(
    program: &Program,
    folder: &StateFolder,
) -> Option<String> {
    let previous = Version::parse(&folder.identity().etcd?)?;
    let installed = program.version;
    if (installed.major, installed.minor) <= (previous.major, previous.minor) {
        return None;
    }

    let intermediate = installed.step_before(previous)?;
    Some(format!(
        "{} (version {installed}) cannot use data from etcd {previous}. Upgrade in steps, \
         starting with etcd {intermediate}",
        program.path.display()
    ))
}
