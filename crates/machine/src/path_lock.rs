//! Lets only one thread of the agent change a file at a time. A write replaces the file with a
//! copy, which would lack the lines or the mode that another thread has set meanwhile.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Does `work` while no other thread changes the file.
pub fn alone<T>(path: &Path, work: impl FnOnce() -> T) -> T {
    let lock = lock_of(path);
    let _changing = lock.lock().unwrap_or_else(PoisonError::into_inner);
    work()
}

fn lock_of(path: &Path) -> Arc<Mutex<()>> {
    static LOCKS: Mutex<BTreeMap<OsString, Weak<Mutex<()>>>> = Mutex::new(BTreeMap::new());
    let mut locks = LOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    locks.retain(|_, lock| lock.strong_count() > 0);
    let lock = locks.get(path.as_os_str()).and_then(Weak::upgrade).unwrap_or_default();
    locks.insert(path.into(), Arc::downgrade(&lock));
    lock
}
