//! Tests the page with real nodes.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpStream;
use std::process::{Child, ChildStdout, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::Page;
use crate::engine_cluster::{Named, eventually, need_engine, wait_for};

/// The end of the error of the broken change.
const ERROR: &str = "Under construction";

/// A running `cluster view`.
pub(super) struct Viewer {
    process: Child,
    /// Keeps the pipe open.
    _output: BufReader<ChildStdout>,
    url: String,
}

impl Viewer {
    /// Starts the command. The link must be the first line of its output.
    pub(super) fn start(mut command: Command) -> Viewer {
        let mut process = command.arg("--no-open").stdout(Stdio::piped()).spawn().unwrap();
        let (mut output, mut line) =
            (BufReader::new(process.stdout.take().unwrap()), String::new());
        output.read_line(&mut line).unwrap();
        let url = line.trim().strip_prefix("page      ").unwrap_or_else(|| panic!("{line}"));
        Viewer { url: url.to_owned(), process, _output: output }
    }

    fn open(command: Command, page: &mut Page) -> Viewer {
        let viewer = Viewer::start(command);
        page.0.go(&viewer.url).unwrap();
        viewer
    }

    /// Starts a new cluster, and waits until h1 has collected its page.
    fn of_hello(demo: &Named, page: &mut Page) -> Viewer {
        let viewer = Viewer::open(demo.command(&["view"]), page);
        page.shows(".file[data-of=h1]", "Hello from h3");
        // The page takes commands as soon as `cluster up` has ended.
        wait_for("the end of `up`", || viewer.act("", "").contains("not possible"));
        viewer
    }

    fn token(&self) -> String {
        format!("Authorization: Bearer {}", self.url.split_once('#').unwrap().1)
    }

    /// Sends a request with these header lines.
    fn send(&self, request: &str, headers: [&str; 2], body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.url.split('/').nth(2).unwrap()).unwrap();
        lab::http::send(&mut stream, request, &headers, body).unwrap();
        stream
    }

    fn ask(&self, request: &str, headers: [&str; 2], body: &str) -> String {
        let mut answer = String::new();
        self.send(request, headers, body).read_to_string(&mut answer).unwrap();
        answer
    }

    pub(super) fn act(&self, word: &str, node: &str) -> String {
        let body = serde_json::json!({"word": word, "node": node}).to_string();
        self.ask("POST /act", ["Host: localhost", &self.token()], &body)
    }

    /// The stream up to the line that contains `last`.
    pub(super) fn steps(&self, last: &str) -> String {
        let mut stream =
            BufReader::new(self.send("GET /steps", ["Host: localhost", &self.token()], ""));
        let mut text = String::new();
        while !text.contains(last) {
            assert_ne!(stream.read_line(&mut text).unwrap(), 0, "{text}");
        }
        text
    }

    fn interrupt(&mut self) -> Option<i32> {
        let _ended = kill(Pid::from_raw(self.process.id().cast_signed()), Signal::SIGINT);
        self.process.wait().unwrap().code()
    }
}

impl Drop for Viewer {
    fn drop(&mut self) {
        if self.process.try_wait().unwrap().is_none() {
            self.interrupt();
        }
    }
}

impl Page {
    /// Goes to the present, and waits until a host has this label.
    #[track_caller]
    fn host_becomes(&mut self, host: &str, wanted: &str) {
        eventually(|| {
            self.click(".now");
            let label =
                self.value(&format!("document.querySelector('[data-host={host}]')?.ariaLabel"));
            let has = label.as_str().is_some_and(|label| label.contains(wanted));
            if has { Ok(()) } else { Err(format!("{wanted} in {label}")) }
        });
    }

    /// Presses a button, and returns the new sentences up to the one that contains `last`.
    #[track_caller]
    fn act(&mut self, word: &str, last: &str) -> Vec<String> {
        let before = self.sentences().len();
        self.click(".now");
        self.click(&format!("body:not([aria-busy]) [data-word={word}]"));
        eventually(|| {
            let new = self.sentences().split_off(before);
            let end = new.iter().position(|sentence| sentence.contains(last));
            let is_idle = self.value("document.body.ariaBusy").is_null();
            match end.filter(|_| is_idle) {
                Some(end) => Ok(new[..=end].to_vec()),
                None => Err(format!("{last:?} in {new:?}; {}", self.text("pre"))),
            }
        })
    }

    /// Moves the focus with the tab key until it is on this element, and presses Enter.
    #[track_caller]
    pub(super) fn reach(&mut self, selector: &str) {
        wait_for(selector, || {
            self.press("Tab");
            self.value(&format!("document.activeElement.matches({selector:?})")) == true
        });
        self.press("Enter");
    }
}

/// Deploys the first site with one edit, first to one host and then to all.
fn deploy_edited(demo: &Named, exit: i32, old: &str, new: &str) {
    let site = lab::paths::root().join(lab::project::FIRST_SITE).join("site.yaml");
    let text = std::fs::read_to_string(site).unwrap().replace(old, new);
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("site.yaml");
    std::fs::write(&copy, text).unwrap();
    demo.expect(exit, &["deploy", copy.to_str().unwrap(), "--steps", "1,all", "--again"]);
}

fn deploy_change(demo: &Named) {
    deploy_edited(demo, 0, "greeting: Hello", "greeting: Hello again");
}

fn deploy_broken_change(demo: &Named) {
    let exec = format!("  exec: [{{name: check, shell: /bin/sh, cmd: echo {ERROR}; false}}]\n");
    deploy_edited(demo, 6, "  value:\n", &(exec + "  value:\n"));
}

fn json(demo: &Named, arguments: &[&str]) -> Value {
    serde_json::from_slice(&demo.run(arguments).stdout).unwrap()
}

// tier: long
#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_deploy_rolls_out_and_back() {
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let demo = Named::new("roll");
    let _viewer = Viewer::of_hello(&demo, &mut page);
    page.host_becomes("h2", "deploy 1, 3 resources");
    let link = "document.querySelector('#web-page').href";
    wait_for("the link", || page.value(link).to_string().contains("http://127.0.0.1:"));
    page.click("[data-host=h2]");
    let restored = page.act("delete", "restores");
    assert_eq!(restored.last().unwrap(), "file[page] has drifted, so h2 restores it.");

    page.shows(".exports [data-from=h2]", "value[greeting]Hello from h2");
    deploy_change(&demo);
    page.shows(".file[data-of=h1]", "Hello again from h3");
    let deploys = json(&demo, &["exec", "h1", "--", "quorate deploy status --json"]);
    assert_eq!(deploys["hosts"].as_array().unwrap().len(), 3, "{deploys}");
    for host in deploys["hosts"].as_array().unwrap() {
        let deploy = host["text"].as_str().and_then(|text| text.strip_prefix("converged on "));
        let deploy = deploy.unwrap_or_else(|| panic!("{deploys}"));
        page.host_becomes(host["host"].as_str().unwrap(), &format!("{deploy},"));
    }

    let failures = 2;
    for id in 3..3 + failures {
        let before = page.sentences().len();
        deploy_broken_change(&demo);
        eventually(|| {
            let said = page.sentences().split_off(before).join("\n");
            let (_, rest) =
                said.split_once(&format!("h1 applies deploy {id}.")).ok_or(said.clone())?;
            let (_, rest) = rest.split_once(ERROR).ok_or(said.clone())?;
            (rest.contains("h1 return")).then_some(()).ok_or(said.clone())
        });
        for host in ["h1", "h2"] {
            page.host_becomes(host, "deploy 2,");
        }
        assert!(page.text(".deploys li:first-child").contains(ERROR));
        assert_eq!(page.text("pre").trim(), "");
    }
    let labels = page.texts(
        "[...document.querySelectorAll('.story button')].map((step) => {
            step.click();
            return document.querySelector('[data-host=h3] .runs')?.textContent || '';
        })",
    );
    let others = labels.iter().filter(|it| !["", "deploy 1", "deploy 2"].contains(&it.as_str()));
    assert_eq!(Vec::from_iter(others), Vec::<&String>::new());
    let events = demo.expect(0, &["exec", "h1", "--", "quorate events --failed"]);
    assert!(events.matches(ERROR).count() >= failures, "{events}");
    page.assert_console_is_empty();
}

#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_spare_fails_and_text_stays_text() {
    const GRAPH: &str = r#"
graph: site
resources:
  file:
  - {name: /tmp/own, content: secret-content}
  - {name: shared, path: /tmp/shared, content: <img>public-export, export: true}
  - {name: closed, path: /tmp/closed, content: secret-mode, mode: "0600", export: true}
  - {name: sealed, path: /tmp/sealed, content: s3c, export: {to: [h1], seal: [content]}}
  exec:
  - name: <img src=x onerror=alert(1)>
    shell: /bin/sh
    env: {PASSWORD: secret-password}
    cmd: printf '<b>one</b>\ntwo \342\200\256three'; exit 1
"#;
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let demo = Named::new("text");
    demo.expect(0, &["up", "--nodes", "2", "--voters", "1", "--wait", "120s"]);
    let viewer = Viewer::open(demo.command(&["view"]), &mut page);
    page.host_becomes("h2", "spare");
    page.shows("#cluster-buttons", "Deploy the example site");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, GRAPH).unwrap();
    demo.expect(0, &["cp", file.path().to_str().unwrap(), "h2:/etc/quorate/site.yaml"]);

    page.host_becomes("h2", "1 failed");
    assert_eq!(page.text(".card[data-health=failed] .name"), "h2");
    page.click("[data-host=h1]");
    assert_eq!(page.text("#resources .failed"), "");
    page.click("[data-host=h2]");
    let status = json(&demo, &["exec", "h2", "--", "quorate status --json"]);
    let mut errors = status["resources"].as_array().unwrap().iter().map(|it| &it["error"]);
    let error = errors.find_map(Value::as_str).unwrap();
    assert!(error.contains("<b>one</b>"), "{error}");
    let error = lab::view::plain(&error.replace("\\n", " "));
    let shown = format!("exec[<img src=x onerror=alert(1)>]failed: {error}");
    assert_eq!(page.text("#resources .failed"), shown);
    page.shows("#exports", "content<img>public-export");
    page.shows("#exports", "content[sealed]");
    assert!(!page.text("main").contains("s3c"));
    page.shows("#log", "file[/tmp/own]: created");
    page.shows(".store", "file[shared]<img>public-export");
    page.shows(".store", "file[sealed]private");
    page.shows(".store", "file[closed]private");
    assert!(!page.text(".scene, .story").contains("secret-"));
    assert!(!page.text("main").replace("secret-mode", "").contains("secret-"));
    assert!(!page.text("main").contains(['\u{202e}', '\u{1b}']));
    assert_eq!(page.value("document.querySelectorAll('img, .story b').length"), 0);
    assert_eq!(page.value("document.querySelectorAll('[data-word=delete]').length"), 0);
    page.assert_console_is_empty();

    let events = demo.expect(0, &["exec", "h2", "--", "quorate events --json"]);
    for text in [viewer.steps("public-export"), events] {
        assert!(text.contains("file[sealed]") && !text.contains("secret-"), "{text}");
    }

    let edit = "sed -i s/public-export/edited/ /etc/quorate/site.yaml";
    demo.expect(0, &["exec", "h2", "--", edit]);
    page.shows("#exports", "content<img>edited");

    let rule = "graph: a\ncollect: [{rule: a, kind: file, into: /tmp/, where: {name: sealed}}]";
    demo.expect(0, &["exec", "h1", "--", &format!("echo '{rule}' >/etc/quorate/site.yaml")]);
    page.shows(".file[data-of=h1]", "sealed(not shown)");
    assert!(!viewer.steps("/tmp/sealed").contains("s3c"));
    demo.expect(0, &["kill", "h2"]);
    page.shows("#exports", "This node is not running.");
    page.shows("#log", "file[/tmp/own]: created");
    let unknown = viewer.ask("GET /host/h1,h2", ["Host: localhost", &viewer.token()], "");
    assert!(unknown.contains("no node with this name"), "{unknown}");
}

#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_node_thaws_although_it_froze_right_after_its_start() {
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let demo = Named::new("thaw");
    demo.expect(0, &["up", "--nodes", "1", "--wait", "120s"]);
    let _viewer = Viewer::open(demo.command(&["view"]), &mut page);
    for verb in ["kill", "start", "pause", "unpause"].repeat(3) {
        demo.expect(0, &[verb, "h1"]);
    }
    page.host_becomes("h1", "leader");
}

#[test]
#[ignore = "needs etcd, needs Chromium"]
fn plain_processes_cannot_be_cut_off() {
    let Some(mut page) = Page::blank() else { return };
    let demo = Named::local("t-view");
    demo.expect(0, &["up", "--nodes", "2", "--voters", "1", "--wait", "120s"]);
    let _viewer = Viewer::open(demo.command(&["view"]), &mut page);
    page.host_becomes("h1", "leader");
    page.shows("#cluster-buttons", "Deploy the example site");
    assert_eq!(
        page.texts("[...document.querySelectorAll('[data-word]')].map((it) => it.dataset.word)"),
        ["deploy", "add"]
    );
    page.click("[data-host=h2]");
    assert_eq!(page.text("#host-buttons button"), "Kill");
    demo.expect(0, &["kill", "h2"]);
    page.host_becomes("h2", "killed");
    page.act("start", "h2 starts again");
    page.host_becomes("h2", "spare");
    page.shows("#exports", "This host does not export anything.");
}

/// The order of the steps of several hosts is certain only if their events arrive in time.
mod timing {
    use super::*;
    use crate::engine_cluster::{limits_speed, within};

    #[test]
    #[ignore = "needs a container engine, needs Chromium"]
    fn engine_election_guards_and_keyboard() {
        need_engine();
        let Some(mut page) = Page::blank() else { return };
        let demo = Named::new("vote");
        demo.expect(0, &["up", "--wait", "120s"]);
        let mut viewer = Viewer::open(demo.command(&["view"]), &mut page);
        page.shows("#summary", "3 of 3 voters");

        let (token, kill_h3) = (viewer.token(), r#"{"word":"kill","node":"h3"}"#);
        for headers in [
            ["Host: localhost", "Accept: */*"],
            ["Host: localhost", "Authorization: Bearer 0"],
            ["Host: localhost.example", &token],
            ["Accept: */*", &token],
        ] {
            for request in ["GET /steps", "GET /host/h1", "POST /act"] {
                let answer = viewer.ask(request, headers, kill_h3);
                assert!(answer.contains(" 403 ") && !answer.contains("h1"), "{answer}");
            }
        }
        for (word, node) in [("down", ""), ("kill", "h9"), ("kill", "--all"), ("break", "")] {
            assert!(viewer.act(word, node).contains(" 409 "), "{word} {node}");
        }
        let ticket = viewer.ask("GET /open/0", ["Host: localhost", "Accept: */*"], "");
        assert!(ticket.contains("location: /#\r\n"), "{ticket}");
        let status = eventually(|| {
            Some(json(&demo, &["status", "--json"]))
                .filter(|it| it["healthy"] == true)
                .ok_or("health")
        });

        let old = status["leader"].as_str().unwrap();
        page.host_becomes(old, "leader");
        let before = page.sentences().len();
        page.reach(&format!("[data-host={old}]"));
        page.reach(&format!("[data-word=kill][data-node={old}]"));
        page.shows(".story", &format!("kill {old}"));
        // On a busy machine, a vote can be split, or the new leader can lose its place again.
        let (new, said) = eventually(|| {
            let leader = json(&demo, &["status", "--json"])["leader"].take();
            let said = page.sentences().split_off(before);
            let last = said
                .iter()
                .rfind(|it| it.contains(" becomes the leader"))
                .map(|it| it[..2].to_owned());
            last.filter(|last| leader == **last).map(|it| (it, said.clone())).ok_or(said.join("\n"))
        });
        let expected = [
            format!("{old} is killed, so the store has no leader and accepts no writes."),
            format!("{new} asks for votes."),
            format!(" votes for {new}."),
            format!("{new} becomes the leader, after "),
        ];
        // The story leaves out the votes if their events are more than a second late.
        let mut expected = expected.iter().filter(|it| limits_speed() || !it.contains(" votes"));
        let mut rest = said.iter();
        assert!(expected.all(|part| rest.any(|it| it.contains(part))), "{said:#?}");

        page.host_becomes(&new, "leader");
        page.reach(".back");
        let place = "[...document.querySelectorAll('.story li')].findIndex((it) => it.className)";
        let at = usize::try_from(page.value(place).as_u64().unwrap()).unwrap();
        assert_eq!(
            (page.text(".caption"), page.text(".now")),
            (page.sentences()[at].clone(), "Go live".into())
        );
        assert!(at + 1 < page.sentences().len());
        page.assert_console_is_empty();

        let readers =
            || demo.expect(0, &["exec", &new, "--", "ps | grep -c '[q]uorate events' || true"]);
        assert_ne!(readers(), "0\n");
        assert_eq!(viewer.interrupt(), Some(0));
        wait_for("the end of the readers", || readers() == "0\n");
        page.shows("#connection", "disconnected");
    }

    // tier: long
    #[test]
    #[ignore = "needs a container engine, needs Chromium"]
    fn engine_page_keeps_up() {
        need_engine();
        let Some(mut page) = Page::blank() else { return };
        let demo = Named::new("soon");
        // The image is built before the time counts.
        let image = Command::new(env!("CARGO_BIN_EXE_xtask")).args(["image", "build"]).output();
        assert!(image.unwrap().status.success());
        let viewer = within("a new cluster", 30.0, || {
            let viewer = Viewer::open(demo.command(&["view"]), &mut page);
            page.shows(".story", "The cluster has no hosts yet.");
            page.shows(".exports", "Hello from h3");
            viewer
        });
        assert!(page.text("#summary").starts_with("3 of 3 voters, h"));
        assert!(page.text(".voters .leader").ends_with(" leader"));
        assert_eq!(page.text(".card .runs"), ["deploy 1"; 3].join("\n"));
        wait_for("the end of `up`", || viewer.act("", "").contains("not possible"));
        for (command, sentence) in [
            ("isolate h2", "h2 is cut off from h1 and h3."),
            ("heal", "h2 can reach h1 and h3 again."),
            ("kill h2", "h2 is killed."),
        ] {
            demo.expect(0, &Vec::from_iter(command.split(' ')));
            within(command, 2.0, || page.shows(".story", sentence));
        }
    }
}
