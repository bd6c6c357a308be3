//! Tests the tour where the reader's browser is on another machine. Its pages need no engine.

use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use lab::http::Response;
use serde_json::Value;
use tempfile::TempDir;

const CODESPACE: [(&str, &str); 2] =
    [("CODESPACE_NAME", "otter"), ("GITHUB_CODESPACES_PORT_FORWARDING_DOMAIN", "forward.test")];

struct Tour {
    process: Child,
    links: Value,
    folder: TempDir,
}

impl Tour {
    /// Its browser only writes down the link.
    fn start(variables: &[(&str, &str)], flags: &[&str]) -> Tour {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
        command.args(["tour", "--json"]).args(flags).stdout(Stdio::piped());
        command.env("DOCKER_HOST", format!("unix://{}/none", folder.path().display()));
        command.env("BROWSER", r#"/no/browser:sh -c 'echo "$0" >"$OPENED"' %s"#);
        command.env("OPENED", folder.path().join("opened"));
        command.env_remove("CODESPACE_NAME").envs(variables.iter().copied());

        let mut process = command.spawn().unwrap();
        let line = BufReader::new(process.stdout.take().unwrap()).lines().next();
        Tour { process, links: serde_json::from_str(&line.unwrap().unwrap()).unwrap(), folder }
    }

    fn port(&self) -> &str {
        self.links["local_url"].as_str().unwrap().split([':', '/']).nth(4).unwrap()
    }

    /// Checks the printed link, and the one that the browser gets.
    fn leads_to(&self, origin: &str) {
        let url = self.links["url"].as_str().unwrap();
        assert!(url.starts_with(&format!("{origin}/#")), "{url}");
        crate::engine_cluster::eventually(|| {
            let link = std::fs::read_to_string(self.folder.path().join("opened"));
            let link = link.unwrap_or_default();
            if link.starts_with(&format!("{origin}/open/")) { Ok(()) } else { Err(link) }
        });
    }

    fn status_for(&self, host: &str) -> u16 {
        let mut stream = TcpStream::connect(format!("127.0.0.1:{}", self.port())).unwrap();
        lab::http::send(&mut stream, "GET /", &[&format!("Host: {host}")], "").unwrap();
        Response::read(stream).unwrap().status().unwrap()
    }
}

impl Drop for Tour {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[test]
fn tour_opens_the_browser_of_a_dev_container() {
    let tour = Tour::start(&[], &[]);
    tour.leads_to(&format!("http://127.0.0.1:{}", tour.port()));
}

#[test]
fn tour_answers_at_the_address_of_its_codespace() {
    let tour = Tour::start(&CODESPACE, &[]);
    let host = format!("otter-{}.forward.test", tour.port());
    tour.leads_to(&format!("https://{host}"));
    assert_eq!(tour.status_for(&host), 200);
    assert_eq!(tour.status_for(&host.replace("otter", "other")), 403);
}

#[test]
fn forwarded_url_replaces_the_address_of_a_codespace() {
    let tour = Tour::start(&CODESPACE, &["--forwarded-url", "https://tour.test:8443"]);
    tour.leads_to("https://tour.test:8443");
    assert_eq!(tour.status_for("tour.test:8443"), 200);
    assert_eq!(tour.status_for(&format!("otter-{}.forward.test", tour.port())), 403);
}
