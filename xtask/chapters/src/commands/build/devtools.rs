//! Controls one tab of a headless Chromium through its debugging protocol. The protocol sends JSON
//! messages over two pipes, and ends each message with a zero byte. The browser cannot reach other
//! machines, because it cannot resolve any name.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use lab::paths::Exit;

/// Names of the browser, in the order in which they are tried.
const PROGRAMS: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];
/// Time limit for a response from the browser. It is long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// A shell script that starts the browser. It moves stdin and stdout to the file descriptors 3 and
/// 4, where the browser reads commands and writes responses.
const PIPES: &str = "exec \"$0\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null";
/// The browser's flags. Nodes and CI run as root, and Chromium starts as root only with
/// `--no-sandbox`. Disabling the sandbox is safe, because the browser opens only the pages of this
/// project.
const FLAGS: [&str; 11] = [
    "--headless",
    "--remote-debugging-pipe",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-extensions",
    "--disable-sync",
    "--no-first-run",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];

/// The size and colours in which a page is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    /// The view's name in messages and file names.
    pub name: &'static str,
    /// Width and height in CSS pixels.
    pub size: (u32, u32),
    /// Whether the browser emulates a phone.
    pub phone: bool,
    /// Whether the reader prefers dark pages.
    pub dark: bool,
}

/// A browser tab. Dropping it ends the browser.
pub struct Tab {
    browser: Child,
    input: ChildStdin,
    messages: Receiver<Value>,
    session: Option<Value>,
    last: u64,
    events: Vec<Value>,
    profile: TempDir,
}

impl Tab {
    /// Starts the browser and opens a tab in it.
    pub fn open(program: &Path) -> anyhow::Result<Tab> {
        let profile = tempfile::tempdir()?;
        let log = std::fs::File::create(profile.path().join("log"))?;
        let mut browser = Command::new("sh")
            .args(["-c", PIPES])
            .arg(program)
            .args(FLAGS)
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        let input = browser.stdin.take().context("the browser has no input")?;
        let output = browser.stdout.take().context("the browser has no output")?;
        let (sender, messages) = mpsc::channel();
        thread::spawn(move || {
            for message in BufReader::new(output).split(0).map_while(Result::ok) {
                let message = serde_json::from_slice(&message).unwrap_or_default();
                if sender.send(message).is_err() {
                    break;
                }
            }
        });
        let (events, session) = (Vec::new(), None);
        let mut tab = Tab { browser, input, messages, session, last: 0, events, profile };
        let target = tab.call("Target.createTarget", &json!({"url": "about:blank"}))?;
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        let session = tab.call("Target.attachToTarget", &attach)?["sessionId"].take();
        tab.session = Some(session);
        for domain in ["Page", "Runtime", "Log", "Network"] {
            tab.call(&format!("{domain}.enable"), &json!({}))?;
        }
        tab.call("Page.setLifecycleEventsEnabled", &json!({"enabled": true}))?;
        Ok(tab)
    }

    /// Sets the window size and the colour scheme for the pages that are opened next.
    pub fn view(&mut self, view: View) -> anyhow::Result<()> {
        let (width, height) = view.size;
        let size = json!({"width": width, "height": height, "deviceScaleFactor": 1,
            "mobile": view.phone});
        self.call("Emulation.setDeviceMetricsOverride", &size)?;
        let scheme = if view.dark { "dark" } else { "light" };
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.call("Emulation.setEmulatedMedia", &media).map(drop)
    }

    /// Opens an address and waits until the page and all its resources are loaded.
    pub fn go(&mut self, address: &str) -> anyhow::Result<()> {
        self.events.clear();
        let page = self.call("Page.navigate", &json!({"url": address}))?;
        if let Some(error) = page["errorText"].as_str() {
            bail!("the browser cannot open {address}: {error}");
        }
        let loaded = |event: &Value| {
            let what = &event["params"];
            event["method"] == "Page.lifecycleEvent"
                && what["name"] == "load"
                && what["loaderId"] == page["loaderId"]
        };
        while !self.events.iter().any(loaded) {
            let event = self.next(address)?;
            self.events.push(event);
        }
        Ok(())
    }

    /// Evaluates an expression in the page. If the result is a promise, waits for its value.
    pub fn value(&mut self, expression: &str) -> anyhow::Result<Value> {
        let what = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let mut answer = self.call("Runtime.evaluate", &what)?;
        if let Some(wrong) = answer.get("exceptionDetails") {
            bail!("the script failed in the page: {wrong}");
        }
        Ok(answer["result"]["value"].take())
    }

    /// Takes a PNG screenshot of the top `height` pixels of the page.
    pub fn picture(&mut self, view: View, height: u64) -> anyhow::Result<Vec<u8>> {
        let clip = json!({"x": 0, "y": 0, "width": view.size.0, "height": height, "scale": 1});
        let what = json!({"format": "png", "captureBeyondViewport": true, "clip": clip});
        let answer = self.call("Page.captureScreenshot", &what)?;
        let text = answer["data"].as_str().context("the browser returned no screenshot")?;
        Ok(STANDARD.decode(text)?)
    }

    /// All events from the browser since the page was opened.
    pub fn events(&mut self) -> Vec<Value> {
        std::mem::take(&mut self.events)
    }

    /// Sends a command of the protocol, and returns its result.
    pub fn call(&mut self, method: &str, params: &Value) -> anyhow::Result<Value> {
        self.last += 1;
        let mut message = json!({"id": self.last, "method": method, "params": params});
        if let Some(session) = &self.session {
            message["sessionId"] = session.clone();
        }
        // Ignore write errors. If the browser has exited, the failure is reported when the loop
        // below waits for the answer.
        drop(self.input.write_all(format!("{message}\0").as_bytes()));
        loop {
            let mut message = self.next(method)?;
            if message["id"] != self.last {
                self.events.push(message);
            } else if let Some(error) = message.get("error") {
                bail!("the browser rejected {method}: {error}");
            } else {
                return Ok(message["result"].take());
            }
        }
    }

    fn next(&mut self, what: &str) -> anyhow::Result<Value> {
        self.messages.recv_timeout(PATIENCE).map_err(|_| {
            let log = std::fs::read_to_string(self.profile.path().join("log")).unwrap_or_default();
            let last = log.lines().last().unwrap_or("it printed nothing");
            anyhow::anyhow!(
                "the browser did not respond to the request ({what}); last line of its log: {last}"
            )
        })
    }
}

impl Drop for Tab {
    fn drop(&mut self) {
        // The browser may have ended already.
        drop(self.browser.kill());
        drop(self.browser.wait());
    }
}

/// Finds the browser.
pub fn program() -> anyhow::Result<PathBuf> {
    let found = PROGRAMS.iter().find_map(|name| which::which(name).ok());
    found.ok_or_else(|| {
        Exit::error(Exit::MISSING, "Chromium is not in PATH; on Debian, run: apt install chromium")
    })
}

/// The console message in a browser event, if the event has one.
pub fn said(event: &Value) -> Option<String> {
    let what = &event["params"];
    match event["method"].as_str()? {
        "Runtime.exceptionThrown" => {
            let details = &what["exceptionDetails"];
            let thrown = details["exception"]["description"].as_str();
            thrown.or(details["text"].as_str()).map(str::to_owned)
        }
        "Runtime.consoleAPICalled" => {
            let words = what["args"].as_array()?.iter();
            let word = |one: &'_ Value| match one["value"].as_str() {
                Some(text) => text.to_owned(),
                None => one["description"].as_str().unwrap_or("?").to_owned(),
            };
            Some(words.map(word).collect::<Vec<_>>().join(" "))
        }
        "Log.entryAdded" => {
            let entry = &what["entry"];
            let (text, url) = (entry["text"].as_str()?, entry["url"].as_str().unwrap_or_default());
            Some(format!("{text} {url}"))
        }
        _ => None,
    }
}
