//! Tests the tour: in Chromium as a reader takes it, and with requests that its page never sends.

mod experiments;
mod guards;
mod reading;

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use lab::http::Response;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::Page;
use crate::engine_cluster::{ask, eventually};

/// The only page of a book from [`book`].
const PAGE: &str = "a.md";

fn xtask(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.args(arguments);
    command
}

/// A book with one page on one node, and the file `note.txt`.
fn book(body: &str) -> TempDir {
    let book = tempfile::tempdir().unwrap();
    std::fs::create_dir(book.path().join("src")).unwrap();
    let page = format!("<!-- quorate: nodes = 1, agent = \"manual\" -->\n# A\n\n{body}");
    for (file, text) in [
        ("book.toml", "[preprocessor.quorate]\n"),
        ("src/SUMMARY.md", "- [A](a.md)\n"),
        ("src/a.md", &page),
        ("src/note.txt", "from the book\n"),
    ] {
        std::fs::write(book.path().join(file), text).unwrap();
    }
    book
}

fn tour_of(book: &TempDir) -> Command {
    xtask(&["book", "tour", "--book", book.path().to_str().unwrap()])
}

/// A running server.
struct Tour {
    process: Child,
    url: String,
    cluster: String,
}

impl Tour {
    fn start(mut command: Command) -> Tour {
        command.args(["--no-open", "--json"]).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let line = BufReader::new(process.stdout.take().unwrap()).lines().next();
        let link: Value = serde_json::from_str(&line.unwrap().unwrap()).unwrap();
        let [url, cluster] = ["url", "cluster"].map(|key| link[key].as_str().unwrap().to_owned());
        Tour { process, url, cluster }
    }

    fn token(&self) -> String {
        format!("Authorization: Bearer {}", self.url.split_once('#').unwrap().1)
    }

    fn send(&self, request: &str, headers: &[&str], body: &str) -> Response<TcpStream> {
        let mut stream = TcpStream::connect(self.url.split('/').nth(2).unwrap()).unwrap();
        lab::http::send(&mut stream, request, headers, body).unwrap();
        Response::read(stream).unwrap()
    }

    /// Sends a wish as the page does, and returns the answer.
    fn wish(&self, page: &str, wish: &Value) -> String {
        let headers = ["Host: localhost", &self.token()];
        let mut response = self.send(&format!("POST /wish/{page}"), &headers, &wish.to_string());
        let mut answer = String::new();
        response.body.read_to_string(&mut answer).unwrap();
        answer
    }

    /// All that a new tab would get.
    fn board(&self) -> Value {
        let lines = self.send("GET /board", &["Host: localhost", &self.token()], "").body.lines();
        lines.map(Result::unwrap).find_map(|line| serde_json::from_str(&line).ok()).unwrap()
    }

    /// Sends a wish, waits for the verdict of `job`, and returns its sentence.
    #[track_caller]
    fn verdict(&self, page: &str, wish: &Value, job: &Value) -> String {
        assert_eq!(self.wish(page, wish), "{}");
        eventually(|| {
            let board = self.board();
            assert_ne!(board["nodes"]["phase"], "failed", "{board}");
            let entry = board["entries"].as_array().unwrap().iter().find(|pair| pair[0] == *job);
            let sentence = entry.and_then(|pair| pair[1]["verdict"]["sentence"].as_str());
            sentence.map(str::to_owned).ok_or(board.to_string())
        })
    }

    /// The IDs of the cluster's containers and networks.
    fn objects(&self) -> Vec<Value> {
        let mut ids = Vec::new();
        for path in ["/containers/json?all=true", "/networks"] {
            let (_, listed) = ask("GET", path, &Value::Null).unwrap();
            for object in listed.as_array().unwrap() {
                if object["Labels"]["dev.quorate.cluster"] == self.cluster {
                    ids.push(object["Id"].clone());
                }
            }
        }
        ids
    }

    fn end(&mut self, signal: Signal) -> Option<i32> {
        kill(Pid::from_raw(self.process.id().cast_signed()), signal).unwrap();
        self.process.wait().unwrap().code()
    }
}

impl Drop for Tour {
    fn drop(&mut self) {
        if self.process.try_wait().unwrap().is_none() {
            self.end(Signal::SIGINT);
        }
    }
}

/// The selector of the block with this ID, or with this file.
fn block(id: &str) -> String {
    format!("[data-id={id:?}]")
}

impl Page {
    /// Waits for the verdict of a block or of the typed command, and checks its mark.
    #[track_caller]
    fn gets_mark(&mut self, job: &str, wanted: &str) {
        let state = eventually(|| {
            let state = self.value(&format!("document.querySelector({job:?})?.dataset.state"));
            let is_over = ["passed", "differs", "failed", "conflict", "cancelled"]
                .iter()
                .any(|it| state == *it);
            if is_over { Ok(state) } else { Err(format!("{job} is {state}")) }
        });
        assert_eq!(
            state,
            wanted,
            "{}",
            self.text(&format!("{job}, [data-state=failed], #progress"))
        );
    }

    /// Runs each block that has not run yet, and expects the book's output.
    #[track_caller]
    fn click_through(&mut self) {
        self.click("#text h1");
        let next = "document.querySelector('.block[data-state=idle]:has(.run)')";
        for number in 0.. {
            if self.value(&format!("{next} && ({next}.id = 'b{number}')")).is_null() {
                return;
            }
            self.click(&format!("#b{number} .run"));
            self.gets_mark(&format!("#b{number}"), "passed");
        }
    }

    /// Selects the text `old` in a field, and types over it.
    fn type_over(&mut self, field: &str, old: &str, new: &str) {
        self.click(field);
        let select = format!(
            "(it => {{ const at = it.value.indexOf({old:?}); it.focus(); \
             it.setSelectionRange(at, at + {}); return at; }})(document.querySelector({field:?}))",
            old.len()
        );
        assert_ne!(self.value(&select), -1, "{old}");
        self.0.call("Input.insertText", &json!({"text": new})).unwrap();
    }

    fn type_command(&mut self, node: &str, command: &str) {
        self.value(&format!("document.querySelector('#node').value = {node:?}"));
        self.value("document.querySelector('#command').value = ''");
        self.type_over("#command", "", command);
        self.press("Enter");
        self.shows("#prompt [data-kind=command]", command);
    }

    /// Waits until the picture beside the text shows something.
    #[track_caller]
    fn picture_shows(&mut self, host: &str, wanted: &str) {
        let script = format!(
            "frames[0].document.querySelector('[data-host={host}]')\
             ?.dispatchEvent(new MouseEvent('click', {{bubbles: true}})); \
             frames[0].document.body?.textContent"
        );
        eventually(|| {
            let text = self.value(&script).to_string();
            if text.contains(wanted) { Ok(()) } else { Err(format!("{wanted:?} in {text}")) }
        });
    }
}
