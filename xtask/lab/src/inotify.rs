//! Waits for changes of files, for the commands that watch directories.

use std::os::fd::AsFd as _;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::inotify::{AddWatchFlags, Inotify, InotifyEvent};

/// The events that show a save. Cargo creates a program as a link, which nothing closes.
pub const SAVE_EVENTS: AddWatchFlags = AddWatchFlags::IN_CLOSE_WRITE
    .union(AddWatchFlags::IN_CREATE)
    .union(AddWatchFlags::IN_DELETE)
    .union(AddWatchFlags::IN_MOVE)
    .union(AddWatchFlags::IN_ATTRIB);

/// Waits for the next events. Returns none if `limit` passes or a signal arrives first.
pub fn wait_for_events(inotify: &Inotify, limit: Duration) -> nix::Result<Vec<InotifyEvent>> {
    let limit = PollTimeout::try_from(limit).unwrap_or(PollTimeout::MAX);
    match poll(&mut [PollFd::new(inotify.as_fd(), PollFlags::POLLIN)], limit) {
        Ok(0) | Err(Errno::EINTR) => Ok(Vec::new()),
        Ok(_) => inotify.read_events(),
        Err(errno) => Err(errno),
    }
}
