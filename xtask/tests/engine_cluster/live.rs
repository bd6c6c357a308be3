//! Tests `book serve` while a chapter is being edited.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::Value;

use super::{ask, need_engine};

/// A chapter whose first block fails if it runs twice. The test edits the second block.
const CHAPTER: &str = r#"<!-- quorate: nodes = 1, agent = "manual" -->
# Served

<!-- quorate: run id=served-made -->
```console
$ mkdir once
```

<!-- quorate: run id=served-look -->
```console
$ ls -d once
once
```
"#;

fn command(book: &Path, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.arg("book").arg("--book").arg(book).args(words);
    command
}

/// A running `book serve` process and its output.
struct Served {
    process: Child,
    address: String,
    said: Receiver<String>,
}

impl Served {
    fn new(book: &Path) -> Served {
        let mut command = command(book, &["serve", "--live", "--addr", "127.0.0.1:0"]);
        command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let out = BufReader::new(process.stdout.take().unwrap());
        let (sender, said) = mpsc::channel();
        let err = BufReader::new(process.stderr.take().unwrap());
        std::thread::spawn(move || {
            err.lines().map_while(Result::ok).try_for_each(|l| sender.send(l))
        });
        let mut lines = out.lines().map(Result::unwrap);
        let address = lines.find_map(|line| {
            Some(line.strip_prefix("serving http://")?.trim_end_matches('/').to_owned())
        });
        // Read the remaining output, so that the server does not block.
        std::thread::spawn(move || lines.for_each(drop));
        Served { process, address: address.unwrap(), said }
    }

    /// Waits for a line that contains this text. Panics if a line that starts with `drift` or
    /// `error` comes first.
    fn until(&self, wanted: &str) {
        loop {
            let line = self.said.recv_timeout(super::DEADLINE).unwrap();
            assert!(!line.starts_with("drift") && !line.starts_with("error"), "{line}");
            if line.contains(wanted) {
                return;
            }
        }
    }

    fn page(&self, name: &str) -> String {
        let request = ureq::get(format!("http://{}/{name}", self.address));
        request.config().proxy(None).build().call().unwrap().body_mut().read_to_string().unwrap()
    }

    fn end(&mut self) {
        killpg(Pid::from_raw(self.process.id().cast_signed()), Signal::SIGINT).unwrap();
        self.process.wait().unwrap();
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.end();
        }
    }
}

mod timing {
    use super::*;

    #[test]
    #[ignore = "needs a container engine"]
    fn engine_edit_is_served_without_repeating_earlier_blocks() {
        need_engine();
        let folder = tempfile::tempdir().unwrap();
        let book = folder.path().join("book");
        let chapter = book.join("src/served.md");
        std::fs::create_dir_all(book.join("src")).unwrap();
        std::fs::write(book.join("src/SUMMARY.md"), "# Summary\n\n- [Served](served.md)\n")
            .unwrap();
        std::fs::write(&chapter, CHAPTER).unwrap();
        let blessed = command(&book, &["bless", "--yes"]).output().unwrap();
        assert!(blessed.status.success(), "{}", String::from_utf8_lossy(&blessed.stderr));

        let mut server = Served::new(&book);
        for (edit, most) in [("ls -d ./once", 60), ("ls -d $PWD/once", 10)] {
            let shown = edit.trim_start_matches("ls -d ").replace("$PWD", "/root");
            let text = CHAPTER.replace("ls -d once\nonce", &format!("{edit}\n{shown}"));
            let edited = Instant::now();
            std::fs::write(&chapter, text).unwrap();
            server.until("passes after");
            server.until("preview built after");
            crate::engine_cluster::assert_within(edit, most.into(), edited.elapsed());
            let page = server.page("served.html");
            assert!(page.contains(&shown), "{edit} is not in\n{page}");
        }
        server.end();
        let (_, containers) = ask("GET", "/containers/json?all=1", &Value::Null).unwrap();
        assert!(!containers.to_string().contains("quorate-book-served"), "{containers}");
    }
}
