//! Reads file events from inotify. An event is irrelevant if it concerns no watched path. If many
//! reads in a row return only irrelevant events, the reader pauses between reads. Events that
//! arrive during a pause stay in the kernel's queue until the pause ends.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};

use inotify::{EventMask, Inotify};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Duration, Instant, sleep_until};

use super::paths::{Happened, Wd};

/// How many bytes are read at a time: about a thousand events.
const BUFFER: usize = 64 << 10;

/// The maximum size of one inotify event in bytes. An event consists of a header and a file name.
const EVENT_MAX: usize = 16 + 256;

/// The reader starts to pause after this many irrelevant reads in a row. A read is irrelevant if
/// none of its events concerns a watched path.
const IRRELEVANT_READS: u32 = 8;

/// The shortest pause between reads of the inotify queue.
///
/// The reader starts to pause after a burst of events that concern no watched path. For example,
/// the agent causes such a burst when it renames many files. With a pause, a single read fetches
/// the events of several renames.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// The upper limit for the pause between reads of the inotify queue. The pause grows while
/// irrelevant events keep arriving, for example while a process writes to an unmanaged file in a
/// watched directory.
const PAUSE_MAX: Duration = Duration::from_millis(32);

/// Two reads count as "in a row" for [`IRRELEVANT_READS`] if they are at most this far apart. Time
/// spent in a deliberate pause is not counted.
const GAP_MAX: Duration = Duration::from_millis(2);

/// The event queue of the inotify instance.
pub(super) struct InotifyQueue {
    /// The inotify instance to read from. While reading is paused, the instance is not registered
    /// with Tokio. After the pause, the queue registers it again. `None` if that registration has
    /// failed.
    queue: Option<Queue>,
    buffer: Vec<u8>,
    /// How many reads in a row were irrelevant. A read is irrelevant if none of its events concerns
    /// a watched path.
    irrelevant: u32,
    /// The time of the latest read.
    last: Option<Instant>,
}

enum Queue {
    Open(AsyncFd<Inotify>),
    /// Reading is paused until the given time. During the pause, Tokio does not poll the inotify
    /// instance.
    Paused(Inotify, Instant),
}

impl InotifyQueue {
    /// Creates the queue, and registers `inotify` with the current Tokio runtime.
    pub(super) fn open(inotify: Inotify) -> io::Result<Self> {
        let queue = Some(Queue::Open(pollable(inotify)?));
        Ok(InotifyQueue { queue, buffer: vec![0; BUFFER], irrelevant: 0, last: None })
    }

    /// Waits until any pause is over, then waits for events. Dropping the future loses no event.
    pub(super) async fn next_events(&mut self) -> io::Result<Vec<Event>> {
        if let Some(Queue::Paused(_, until)) = &self.queue {
            sleep_until(*until).await;
        }
        self.queue = match self.queue.take() {
            Some(Queue::Paused(inotify, _)) => Some(Queue::Open(pollable(inotify)?)),
            open => open,
        };
        match &mut self.queue {
            Some(Queue::Open(inotify)) => read(inotify, &mut self.buffer).await,
            _ => Err(io::Error::other("the inotify queue is closed")),
        }
    }

    /// Records whether the last read had an event for a watched path. If many consecutive reads had
    /// no such event, this method delays the next read.
    pub(super) fn note_relevance(&mut self, relevant: bool, now: Instant) {
        let in_a_row =
            self.last.is_some_and(|last| now - last <= GAP_MAX + pause_after(self.irrelevant));
        self.irrelevant = match (relevant, in_a_row) {
            (true, _) => 0,
            (false, true) => self.irrelevant.saturating_add(1),
            (false, false) => 1,
        };
        self.last = Some(now);
        if self.irrelevant >= IRRELEVANT_READS {
            self.queue = self.queue.take().map(|queue| match queue {
                Queue::Open(inotify) => {
                    Queue::Paused(inotify.into_inner(), now + pause_after(self.irrelevant))
                }
                paused => paused,
            });
        }
    }
}

/// How long to delay the next read. The parameter `irrelevant` is the number of reads in a row that
/// had no event for a watched path.
fn pause_after(irrelevant: u32) -> Duration {
    match irrelevant.checked_sub(IRRELEVANT_READS) {
        None => Duration::ZERO,
        Some(over) => (PAUSE_MIN * 2u32.saturating_pow(over / IRRELEVANT_READS)).min(PAUSE_MAX),
    }
}

#[expect(
    deprecated,
    reason = "the new API is an unsafe function, since a type may lie about its descriptor; \
              `Inotify` owns one descriptor and keeps it until it is dropped"
)]
fn pollable(inotify: Inotify) -> io::Result<AsyncFd<Inotify>> {
    AsyncFd::with_interest(inotify, Interest::READABLE)
}

/// An inotify event with its own copy of the file name. The `inotify` crate's events borrow the
/// name from the read buffer, which the next read overwrites.
pub(super) struct Event {
    pub(super) wd: Wd,
    pub(super) happened: Happened,
    pub(super) name: Option<OsString>,
    pub(super) moved: Option<Moved>,
    /// The file was written or truncated, and may still be open for writing.
    pub(super) unclosed: bool,
}

/// One of the two events of a move, with the inotify cookie that both events share.
#[derive(Clone, Copy)]
pub(super) enum Moved {
    From(u32),
    To(u32),
}

/// Waits for events and reads all that fit into the buffer.
async fn read(inotify: &mut AsyncFd<Inotify>, buffer: &mut [u8]) -> io::Result<Vec<Event>> {
    loop {
        let mut ready = inotify.readable_mut().await?;
        let read = ready.try_io(|inotify| {
            let events = inotify.get_mut().read_events(buffer)?;
            Ok(events.map(|event| owned_event(&event)).collect::<Vec<_>>())
        });
        match read {
            Ok(Err(error)) if error.kind() == ErrorKind::Interrupted => {}
            Ok(Ok(events)) => {
                // The buffer had room for more events, so the kernel's queue is now empty.
                if (events.len() + 1) * EVENT_MAX <= buffer.len() {
                    ready.clear_ready();
                }
                return Ok(events);
            }
            Ok(result) => return result,
            Err(_would_block) => {}
        }
    }
}

fn owned_event(event: &inotify::Event<&OsStr>) -> Event {
    let entry = EventMask::CREATE | EventMask::DELETE | EventMask::MOVED_FROM | EventMask::MOVED_TO;
    let gone =
        EventMask::DELETE_SELF | EventMask::MOVE_SELF | EventMask::UNMOUNT | EventMask::IGNORED;
    let happened = if event.mask.contains(EventMask::Q_OVERFLOW) {
        Happened::Overflow
    } else if event.mask.intersects(gone) {
        Happened::Gone
    } else if event.mask.intersects(entry) && event.mask.contains(EventMask::ISDIR) {
        Happened::Directory
    } else if event.mask.intersects(entry) {
        Happened::Entry
    } else {
        Happened::Content
    };
    let wd = event.wd.get_watch_descriptor_id();
    let moved = match event.mask {
        mask if mask.contains(EventMask::MOVED_FROM) => Some(Moved::From(event.cookie)),
        mask if mask.contains(EventMask::MOVED_TO) => Some(Moved::To(event.cookie)),
        _ => None,
    };
    let unclosed = event.mask.contains(EventMask::MODIFY);
    Event { wd, happened, name: event.name.map(ToOwned::to_owned), moved, unclosed }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use inotify::WatchMask;

    use super::*;

    /// Creates a file and returns the delay until its event arrives, measured on the test's clock.
    async fn event_delay(queue: &mut InotifyQueue, dir: &Path, number: u32) -> Duration {
        let name = format!("f{number}");
        std::fs::write(dir.join(&name), "").unwrap();
        let began = Instant::now();
        let events = queue.next_events().await.unwrap();
        assert_eq!(events.iter().filter(|one| one.name == Some(name.clone().into())).count(), 1);
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn reads_pause_only_while_events_are_irrelevant() {
        let dir = tempfile::tempdir().unwrap();
        let inotify = Inotify::init().unwrap();
        inotify.watches().add(dir.path(), WatchMask::CREATE).unwrap();
        let mut queue = InotifyQueue::open(inotify).unwrap();
        for number in 0..3 * IRRELEVANT_READS {
            let took = event_delay(&mut queue, dir.path(), number).await;
            assert_eq!(took >= PAUSE_MIN, number >= IRRELEVANT_READS, "{number}: {took:?}");
            queue.note_relevance(false, Instant::now());
        }
        // The queue is still paused because of the irrelevant events above. So the first event of
        // this loop is delayed. That event is relevant, so no further pause follows.
        for number in 100..103 {
            let took = event_delay(&mut queue, dir.path(), number).await;
            assert_eq!(took >= PAUSE_MIN, number == 100, "{number}: {took:?}");
            queue.note_relevance(true, Instant::now());
        }
        for number in 200..200 + 2 * IRRELEVANT_READS {
            let took = event_delay(&mut queue, dir.path(), number).await;
            assert_eq!(took, Duration::ZERO, "{number}: rare events cause no pause");
            queue.note_relevance(false, Instant::now());
            tokio::time::advance(2 * GAP_MAX).await;
        }
    }
}
