//! Tests `quorate view` on a cluster with authentication. Its agents are processes on loopback.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::Page;
use crate::books::support::PROGRAM;
use crate::engine_cluster::{eventually, skip, wait_for, within};

const HOSTS: [&str; 3] = ["lb", "w1", "w2"];
/// The ports for clients, for peers, and for joining.
const PORTS_PER_HOST: u16 = 3;
const MARKUP: &str = "<img src=x onerror=alert(1)>";
const SITE: &str = "language: 3
graph: farm
roles:
- {role: balancer, hosts: [lb]}
- {role: web, hosts: [w1, w2]}
";
/// The name of the probed file is a part of the error text, but not of the store's reports.
const WEB: &str = r#"resources:
  probe: [{name: health, path: "FOLDER/{{ me.host }}MARKUP", every: 1s, fall: 1, rise: 1}]
  value: [{name: backend, any: "MARKUP", export: {while: "probe[health]"}}]
"#;
const BALANCER: &str = r#"collect:
- rule: backends
  kind: value
  gather: {kind: file, name: all, path: FOLDER/backends, content: "{{ exports | length }}"}
"#;

/// A process that does not outlive a failed test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Three voters: a load balancer and its two backends.
struct Farm {
    agents: BTreeMap<&'static str, Process>,
    folder: tempfile::TempDir,
    first_port: u16,
}

impl Farm {
    fn start() -> Farm {
        // Outgoing connections and the other tests use lower ports.
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let start = 61_000 + u16::try_from(std::process::id() % 300).unwrap() * 10;
        let first_port =
            (start..65_000).find(|port| (*port..port + 3 * PORTS_PER_HOST).all(is_free)).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let mut farm = Farm { agents: BTreeMap::new(), folder, first_port };

        farm.start_agent("lb", None);
        let token = eventually(|| farm.run(&["cluster", "token", "--uses", "2"]));
        for host in ["w1", "w2"] {
            farm.write(&format!("{host}{MARKUP}"), "");
            farm.start_agent(host, Some(token.trim()));
        }
        wait_for("three voters", || {
            farm.run(&["cluster", "status"]).is_ok_and(|text| text.contains("3 of 3"))
        });
        eventually(|| farm.run(&["cluster", "auth", "enable"]));

        farm.write("site/site.yaml", SITE);
        farm.write("site/roles/web/role.yaml", WEB);
        farm.write("site/roles/balancer/role.yaml", BALANCER);
        farm.run(&["deploy", "site", "--message", MARKUP]).unwrap();
        farm
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        let text = text.replace("FOLDER", self.folder.path().to_str().unwrap());
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text.replace("MARKUP", MARKUP)).unwrap();
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(lab::agent_program().unwrap());
        command.args(words).current_dir(&self.folder).env("XDG_STATE_HOME", self.path("home"));
        command
    }

    fn start_agent(&mut self, host: &'static str, token: Option<&str>) {
        let url = |offset: u16| format!("https://127.0.0.1:{}", self.first_port + offset);
        let index = HOSTS.iter().position(|name| *name == host).unwrap();
        let offset = u16::try_from(index).unwrap() * PORTS_PER_HOST;

        let mut command = self.command(&["run", "--hostname", host, "--ideal-cluster-size", "3"]);
        command.args(["--client-urls", &url(offset), "--server-urls", &url(offset + 1)]);
        if let Some(token) = token {
            command.args(["--seeds", &url(0)]).env("QUORATE_TOKEN", token);
        }
        command.arg("--prefix").arg(self.path(host)).arg("empty").env("QUORATE_LOG", "warn");
        self.agents.insert(host, Process(command.spawn().unwrap()));
    }

    /// Runs a command on the first host.
    fn run(&self, words: &[&str]) -> Result<String, String> {
        let output = self.command(words).arg("--prefix").arg(self.path("lb")).output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        if output.status.success() { Ok(out) } else { Err(out + &err) }
    }

    /// Starts `quorate view`, and opens its page. Also returns the address of its server.
    fn view(&self, login: &str, page: &mut Page) -> (Process, String) {
        let mut command = self.command(&["view", "--no-open", "--json"]);
        command.env("QUORATE_LOGIN", login).env("PATH", PROGRAM.parent().unwrap());
        command.env("DOCKER_HOST", format!("unix://{}", self.path("no-engine").display()));
        let mut view = Process(command.stdout(Stdio::piped()).spawn().unwrap());

        let line = BufReader::new(view.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let link: Value = serde_json::from_str(&line).unwrap();
        let url = link["local_url"].as_str().unwrap();
        page.0.go(url).unwrap();
        (view, url.split('/').nth(2).unwrap().to_owned())
    }
}

/// Waits until the selector finds so many elements.
#[track_caller]
fn has(page: &mut Page, count: usize, selector: &str) {
    let script = format!("document.querySelectorAll({selector:?}).length");
    eventually(|| {
        if page.value(&script) == count {
            return Ok(());
        }
        Err(format!("{count} of {selector} in {}", page.value("document.body.innerText")))
    });
}

fn check_guards(address: &str, page: &mut Page) {
    let token = page.value("location.hash.slice(1)");
    let token = format!("Authorization: Bearer {}", token.as_str().unwrap());
    for (request, headers, status) in [
        ("GET /steps", &["Host: localhost"][..], " 403 "),
        ("GET /host/w1?click", &["Host: other.test", &token], " 403 "),
        ("GET /host/w1?click", &["Host: localhost", "Origin: http://other.test", &token], " 403 "),
        ("GET /host/*?click", &["Host: localhost", &token], "no host with this name"),
        ("POST /act", &["Host: localhost", &token], " 404 "),
    ] {
        let mut stream = TcpStream::connect(address).unwrap();
        lab::http::send(&mut stream, request, headers, "").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(status), "{request}: {answer}");
    }
}

/// Each step waits for a file, so the page has time to show it.
fn check_rollout(farm: &Farm, page: &mut Page) {
    let gate = r#"resources: {probe: [{name: gate, path: "FOLDER/{{ me.host }}.go"}]}"#;
    farm.write("site/site.yaml", &format!("{SITE}{gate}"));
    std::thread::scope(|scope| {
        scope.spawn(|| farm.run(&["deploy", "site", "--steps", "1,all"]).unwrap());
        has(page, 1, ".deploys [title='step 2: not reached']");
        let first = page.text(".deploys [title='step 1: running']");
        farm.write(&format!("{}.go", first.split(' ').next().unwrap()), "");

        has(page, 1, ".deploys [title='step 2: running']");
        for host in HOSTS {
            farm.write(&format!("{host}.go"), "");
        }
        has(page, 1, ".deploys [title='step 2: done']");
    });
}

fn check_outages(farm: &mut Farm, page: &mut Page) {
    farm.agents.retain(|host, _| *host == "lb");
    within("a lost quorum", 8.0, || page.shows("#connection", "no quorum"));
    has(page, 3, ".card[data-health=unknown]");

    farm.agents.clear();
    within("a lost connection", 8.0, || page.shows("#connection", "connection lost"));
    has(page, 3, ".card[data-health=unknown]");

    for host in HOSTS {
        farm.start_agent(host, None);
    }
    has(page, 0, ".card[data-health=unknown]");
    assert_eq!(page.text("#connection"), "connected");
}

mod timing {
    use super::*;

    #[test]
    #[ignore = "needs etcd of sid, needs Chromium"]
    fn reader_watches_a_cluster_and_deployer_sees_errors() {
        let Some(mut page) = Page::blank() else { return };
        let mut farm = Farm::start();
        let reader = match farm.run(&["cluster", "auth", "issue", "ann", "--reader"]) {
            Err(why) if why.contains("CVE-") => return skip::unless_ci(&why),
            login => login.unwrap(),
        };
        let deployer = farm.run(&["cluster", "auth", "issue", "bob"]).unwrap();

        let (mut view, address) = farm.view(&reader, &mut page);
        has(&mut page, 2, ".exports [data-from]");
        page.shows(".file[data-of=lb]", "/backendsfrom w1, w2");
        page.shows("#summary", "3 of 3 voters");
        page.shows(".deploys", MARKUP);
        page.click("[data-host=w1]");
        page.shows("#exports", MARKUP);
        has(&mut page, 0, "img, [data-word]");
        check_guards(&address, &mut page);
        check_rollout(&farm, &mut page);

        fs::remove_file(farm.path(&format!("w2{MARKUP}"))).unwrap();
        within("a failed check", 2.0, || has(&mut page, 1, "[data-health=failed] [data-host=w2]"));
        has(&mut page, 0, ".exports [data-from=w2]");
        page.click("[data-host=lb]");
        page.shows("#collects", "need a deployer's login");
        page.click("[data-host=w2]");
        page.shows("#resources", "need a deployer's login");
        assert!(!page.text("#selected, .story").contains(&format!("w2{MARKUP}")));
        page.assert_console_is_empty();

        let link = page.value("location.href");
        let (second_view, second_address) = farm.view(&deployer, &mut page);
        page.click("[data-host=w2]");
        page.shows("#resources", &format!("w2{MARKUP}"));
        page.shows("#log", &format!("w2{MARKUP}"));
        page.click("[data-host=lb]");
        page.shows("#collects", "made from exportscontent1");
        has(&mut page, 0, "img");
        drop(second_view);
        wait_for("the server stops too", || TcpStream::connect(&second_address).is_err());
        has(&mut page, 3, ".card[data-health=unknown]");

        page.0.go(link.as_str().unwrap()).unwrap();
        check_outages(&mut farm, &mut page);
        farm.write(&format!("w2{MARKUP}"), "");
        has(&mut page, 2, ".exports [data-from]");

        kill(Pid::from_raw(view.0.id().try_into().unwrap()), Signal::SIGINT).unwrap();
        assert!(view.0.wait().unwrap().success());
        assert!(TcpStream::connect(address).is_err());
    }
}
