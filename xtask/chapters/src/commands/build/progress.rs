//! If a step of `book build` takes longer than a second, this module shows its progress.

use std::io::{IsTerminal as _, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The delay before a step's progress is shown, and also the interval between updates.
const EVERY: Duration = Duration::from_secs(1);

/// The progress display of a running step. Dropping this value ends the display.
pub(super) struct Progress {
    done: Arc<AtomicUsize>,
    thread: Option<(Sender<()>, JoinHandle<()>)>,
}

/// A build step whose progress is printed. `total` is the number of items that the step processes,
/// or 0 if it does not count items.
#[derive(Clone, Copy, Debug)]
struct Step {
    what: &'static str,
    total: usize,
    terminal: bool,
}

impl Progress {
    /// Begins a step that processes `total` items. Pass 0 if the step does not count items.
    pub(super) fn begin(what: &'static str, total: usize) -> Progress {
        let terminal = std::io::stderr().is_terminal();
        Progress::on(std::io::stderr(), Step { what, total, terminal }, EVERY)
    }

    fn on(mut out: impl Write + Send + 'static, step: Step, every: Duration) -> Progress {
        let (done, began) = (Arc::new(AtomicUsize::new(0)), Instant::now());
        let (sender, ended) = mpsc::channel();
        let count = done.clone();
        let show = move || {
            let mut shown = false;
            while ended.recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
                if shown && !step.terminal {
                    continue;
                }
                let text = step.text(count.load(Ordering::Relaxed), began.elapsed());
                // Ignore write errors, such as a closed pipe.
                drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
                shown = true;
            }
            if shown && step.terminal {
                drop(out.write_all(b"\r\x1b[K"));
            }
        };
        Progress { done, thread: Some((sender, std::thread::spawn(show))) }
    }

    /// Counts one more finished item.
    pub(super) fn step(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }
}

impl Step {
    fn text(self, done: usize, elapsed: Duration) -> String {
        if !self.terminal {
            return format!("{}\n", self.what);
        }
        let parts = match self.total {
            0 => String::new(),
            total => format!("  {done} of {total}"),
        };
        format!("\r{}{parts}  {} s\x1b[K", self.what, elapsed.as_secs())
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.thread.take() {
            drop(sender);
            // A panic in the progress thread must not affect the build.
            drop(thread.join());
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// A writer that passes its text to the test through a channel.
    struct Heard(Sender<String>);

    impl Write for Heard {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            drop(self.0.send(String::from_utf8_lossy(bytes).into_owned()));
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn only_long_steps_are_reported() {
        let soon = Duration::from_millis(1);
        for (terminal, first, last) in [(false, "pages\n", None), (true, "\rpages  ", Some("\r"))] {
            let (sender, heard) = mpsc::channel();
            let step = Step { what: "pages", total: 3, terminal };
            let long = Progress::on(Heard(sender), step, soon);
            long.step();
            let text = heard.recv_timeout(Duration::from_secs(20)).expect("progress is shown");
            assert!(text.starts_with(first), "{text:?}");
            drop(long);
            assert_eq!(heard.iter().last().map(|text| text[..1].to_owned()).as_deref(), last);
        }
        let (sender, heard) = mpsc::channel();
        let step = Step { what: "pages", total: 0, terminal: true };
        drop(Progress::on(Heard(sender), step, Duration::from_secs(3600)));
        assert_eq!(heard.iter().count(), 0);
    }

    #[test]
    fn a_terminal_counts_parts_and_seconds() {
        let step = Step { what: "pages", total: 41, terminal: true };
        assert_eq!(step.text(3, Duration::from_millis(2900)), "\rpages  3 of 41  2 s\x1b[K");
    }
}
