//! Lets archives whose directories overlap work one at a time, because each reads the manifests of
//! the others.

use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, PoisonError};

use crate::builtin::file::overrides::overlap;

static BUSY: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
static RELEASED: Condvar = Condvar::new();

/// The right to work in a directory, until this value is dropped.
pub(super) struct Turn<'a>(&'a Path);

impl<'a> Turn<'a> {
    pub(super) fn wait_for(directory: &'a Path) -> Self {
        let mut busy = BUSY.lock().unwrap_or_else(PoisonError::into_inner);
        while busy.iter().any(|other| overlap(other, directory)) {
            busy = RELEASED.wait(busy).unwrap_or_else(PoisonError::into_inner);
        }
        busy.push(directory.to_owned());
        Turn(directory)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        BUSY.lock().unwrap_or_else(PoisonError::into_inner).retain(|other| other != self.0);
        RELEASED.notify_all();
    }
}
