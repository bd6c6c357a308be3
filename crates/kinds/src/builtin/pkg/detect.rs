//! Finds out which package manager the host has.

use super::apt::Apt;
use super::dnf::Dnf;
use super::manager::Manager;

pub(super) fn host_manager() -> Result<&'static dyn Manager, String> {
    if Apt::is_used() {
        return Ok(&Apt);
    }
    if Dnf::is_used() {
        return Ok(&Dnf);
    }
    Err("this host has neither apt nor dnf; install the package with an `exec`, or limit the \
         resource to other hosts with `hosts`"
        .to_owned())
}
