//! Keeps packages from starting the services that the graph manages, before their configuration is
//! in place. The scripts of packages ask `policy-rc.d` for permission.

use std::io::Write;
use std::path::Path;

use quorate_machine::atomic_write::replace;
use quorate_machine::os_error::reason;
use quorate_machine::systemd;

const PATH: &str = "/usr/sbin/policy-rc.d";

/// Lists the units that must not start, separated by spaces.
pub(super) const VARIABLE: &str = "QUORATE_DENIED_UNITS";

const MARK: &str = "# quorate wrote this file for one package transaction.";

/// Without the variable, the script answers as a host without a policy does. So it does no harm if
/// the agent stops before it can remove the script. An action in parentheses concerns a disabled
/// service.
const RULES: &str = r#"[ "$1" != --quiet ] || shift
case $2 in
"("*) exit 101 ;;
start | restart) ;;
*) exit 0 ;;
esac
case " $QUORATE_DENIED_UNITS " in
*" $1 "* | *" $1.service "*) systemctl --quiet is-active -- "$1" || exit 101 ;;
esac
"#;

/// Removes the agent's script when it is dropped.
pub(super) struct Policy;

impl Policy {
    /// Writes the script, unless the host has a policy already.
    pub(super) fn install(units: &[String]) -> Result<Policy, String> {
        let path = Path::new(PATH);
        if !units.is_empty() && systemd::is_booted() && path.symlink_metadata().is_err() {
            replace(path, 0o755, |file| write!(file, "#!/bin/sh\n{MARK}\n{RULES}"))?;
        }
        Ok(Policy)
    }
}

impl Drop for Policy {
    fn drop(&mut self) {
        if std::fs::read_to_string(PATH).is_ok_and(|script| script.lines().nth(1) == Some(MARK))
            && let Err(error) = std::fs::remove_file(PATH)
        {
            tracing::warn!("cannot remove {PATH}: {}", reason(&error));
        }
    }
}
