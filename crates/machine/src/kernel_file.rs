//! Files in `/proc` on which the kernel signals a change with `POLLPRI`. inotify reports nothing
//! for them.

use std::fs::File;
use std::io;

use async_trait::async_trait;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::os_error::reason;
use super::source::{Reporter, Source};

/// An open file in `/proc` that signals its changes.
#[derive(Debug)]
pub struct KernelFile(AsyncFd<File>);

impl KernelFile {
    #[expect(
        deprecated,
        reason = "the new API is an unsafe function, since a type may lie about its descriptor; \
                  `File` owns one descriptor and keeps it until it is dropped"
    )]
    pub fn open(path: &str) -> io::Result<Self> {
        AsyncFd::with_interest(File::open(path)?, Interest::PRIORITY).map(KernelFile)
    }

    /// Waits for the next change. Dropping the future loses no change.
    pub async fn changed(&self) {
        match self.0.ready(Interest::PRIORITY).await {
            Ok(mut ready) => ready.clear_ready(),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Reports each change of the [`KernelFile`] at this path.
#[derive(Debug)]
pub struct Changes(pub &'static str);

#[async_trait]
impl Source for Changes {
    async fn follow(&self, reporter: &dyn Reporter) {
        let file = match KernelFile::open(self.0) {
            Ok(file) => file,
            Err(error) => {
                let why = format!("cannot watch {}: {}; mount /proc", self.0, reason(&error));
                return reporter.failed(why);
            }
        };
        reporter.watching();
        loop {
            file.changed().await;
            reporter.changed();
        }
    }
}
