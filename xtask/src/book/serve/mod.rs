//! A small web server for previewing the built pages. It can make the browser reload a page after a
//! change.

pub(crate) mod live;

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// The server closes a connection that sends nothing for this long.
const PATIENCE: Duration = Duration::from_secs(10);
/// The server writes to each browser tab's event stream at least this often, even if nothing has
/// changed.
const SILENCE: Duration = Duration::from_secs(5);
/// The maximum length of a request's first line. Browsers send far shorter lines.
const MAX_LINE: u64 = 8 * 1024;

/// The maximum number of open connections. This limit is more than enough for one browser.
const MOST_OPEN: usize = 64;
/// The URL path of the event stream that notifies the browser of changes.
const NEWS: &str = "/news";
/// Reloads the page when a change is reported.
const SCRIPT: &str = "<script>new EventSource(\"/news\").onmessage = () => location.reload()\
     </script></body>";

/// Notifies open browser tabs when the book has been rebuilt.
#[derive(Debug, Default)]
pub(crate) struct News {
    /// Number of changes so far. `None` if live reload is off.
    count: Mutex<Option<u64>>,
    changed: Condvar,
}

impl News {
    /// Reports a change. The first call enables live reload.
    pub(crate) fn tell(&self) {
        let mut count = self.count.lock().unwrap_or_else(PoisonError::into_inner);
        *count = Some(count.map_or(0, |count| count + 1));
        self.changed.notify_all();
    }

    fn now(&self) -> Option<u64> {
        *self.count.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the number of changes differs from `seen`, but no longer than `patience`.
    /// Returns the current number of changes, which equals `seen` after a timeout.
    fn after(&self, seen: Option<u64>, patience: Duration) -> Option<u64> {
        let count = self.count.lock().unwrap_or_else(PoisonError::into_inner);
        let wait = self.changed.wait_timeout_while(count, patience, |count| *count == seen);
        *wait.unwrap_or_else(PoisonError::into_inner).0
    }
}

/// Listens on an address and prints the URL.
pub(crate) fn listen(address: &str) -> anyhow::Result<TcpListener> {
    use anyhow::Context as _;
    let listener =
        TcpListener::bind(address).with_context(|| format!("cannot listen on {address}"))?;
    println!("serving http://{}/", listener.local_addr()?);
    Ok(listener)
}

/// Serves the files in `folder` until the process ends.
pub(crate) fn run(listener: &TcpListener, folder: &Path, news: &News) {
    let open = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for stream in listener.incoming() {
            let open = &open;
            if open.load(Ordering::SeqCst) >= MOST_OPEN {
                continue;
            }
            open.fetch_add(1, Ordering::SeqCst);
            scope.spawn(move || {
                // If a browser closes the connection early, the server continues.
                if let Err(error) = stream.and_then(|stream| answer(&stream, folder, news)) {
                    eprintln!("warning: {error}");
                }
                open.fetch_sub(1, Ordering::SeqCst);
            });
        }
    });
}

/// Sends an event to the browser after every change, until the connection is closed.
fn tell(mut stream: &TcpStream, news: &News) -> std::io::Result<()> {
    stream.write_all(
        b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nCache-Control: no-store\r\n\r\n",
    )?;
    let mut seen = news.now();
    loop {
        let now = news.after(seen, SILENCE);
        // If nothing has changed, send a keep-alive line that the browser ignores. The server
        // notices a closed connection only when a write fails.
        let text: &[u8] = if now == seen { b": nothing new\n\n" } else { b"data: changed\n\n" };
        if stream.write_all(text).is_err() {
            return Ok(());
        }
        seen = now;
    }
}

fn answer(mut stream: &TcpStream, folder: &Path, news: &News) -> std::io::Result<()> {
    use std::io::Read as _;
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut line = String::new();
    BufReader::new(stream.take(MAX_LINE)).read_line(&mut line)?;
    let asked = line.split_whitespace().nth(1).unwrap_or("/");
    if asked == NEWS && news.now().is_some() {
        return tell(stream, news);
    }
    let body = file(folder, asked).and_then(|path| Some((fs::read(&path).ok()?, path)));
    let (status, kind, body) = match body {
        Some((body, path)) => {
            let kind = kind(&path);
            let live = kind.starts_with("text/html") && news.now().is_some();
            ("200 OK", kind, if live { listening(&body) } else { body })
        }
        None => ("404 Not Found", "text/plain", b"not there\n".to_vec()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\nConnection: \
        close\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes())?;
    stream.write_all(&body)
}

/// Inserts the live reload script into a page.
fn listening(page: &[u8]) -> Vec<u8> {
    String::from_utf8_lossy(page).replace("</body>", SCRIPT).into_bytes()
}

/// The requested file. `None` if the path leads out of the folder.
fn file(folder: &Path, asked: &str) -> Option<PathBuf> {
    let path = asked.split(['?', '#']).next()?.trim_start_matches('/');
    let relative = Path::new(if path.is_empty() { "index.html" } else { path });
    let plain = relative.components().all(|part| matches!(part, Component::Normal(_)));
    let full = folder.join(relative);
    plain.then(|| if full.is_dir() { full.join("index.html") } else { full })
}

fn kind(path: &Path) -> &'static str {
    match path.extension().and_then(|ending| ending.to_str()) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css",
        Some("js") => "text/javascript",
        Some("json") => "application/json",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_is_notified_once_of_each_change() {
        let news = News::default();
        assert_eq!(news.now(), None);
        news.tell();
        let seen = news.now();
        std::thread::scope(|scope| {
            let waits = scope.spawn(|| news.after(seen, PATIENCE));
            news.tell();
            assert_eq!(waits.join().unwrap(), Some(1));
        });
        assert_eq!(news.after(Some(1), Duration::ZERO), Some(1));
        let page = String::from_utf8(listening(b"<body>x</body>")).unwrap();
        assert!(page.starts_with("<body>x<script>") && page.ends_with("</script></body>"));
    }

    #[test]
    fn only_files_below_the_folder_are_served() {
        let folder = Path::new("/book");
        assert_eq!(file(folder, "/"), Some(PathBuf::from("/book/index.html")));
        assert_eq!(file(folder, "/a/b.css?x=1"), Some(PathBuf::from("/book/a/b.css")));
        assert_eq!(file(folder, "/../etc/passwd"), None);
        assert_eq!(file(folder, "/a/../../etc/passwd"), None);
    }
}
