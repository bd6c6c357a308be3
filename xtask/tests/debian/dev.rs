//! `quorate dev` and `cargo xtask dev`, with the files and commands of the page "Your own site".

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::books::support::{PROGRAM, XTASK, assert_has, run, wait_for};

const WEB: [&str; 3] = ["web1", "web2", "web3"];
const PAGE: &str = "roles/web/index.html";
const ROLE: &str = "roles/web/role.yaml";
const CHAPTER: &str = include_str!("../../../book/src/your-own-site.md");
const WITH_BALANCER: &str = include_str!("../../../book/src/edits/your-own-site/site.yaml");

/// The beginnings of the page's commands, all of which these tests run.
const COPY_SITE: &str = "cp -r examples/first-site ";
const RUN_SITE: &str = "cargo xtask dev ";
const COPY_BALANCER: &str = "cp -r examples/first-balancer ";

/// The command of the page that begins with `start`.
fn shown_command(start: &str) -> &'static str {
    CHAPTER.lines().find(|line| line.starts_with(start)).unwrap()
}

/// A copy of the example, and the command that runs it.
struct Dev {
    home: tempfile::TempDir,
    child: Option<Child>,
}

impl Dev {
    fn new() -> Dev {
        let dev = Dev { home: tempfile::tempdir().unwrap(), child: None };
        dev.type_in_clone(COPY_SITE);
        dev
    }

    /// Runs the command of the page that begins with `start`.
    fn type_in_clone(&self, start: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-c", shown_command(start)]).env("HOME", self.home.path());
        run(shell.current_dir(lab::paths::root()), 0);
    }

    fn start(&mut self, program: &mut Command) {
        // The program starts in the home directory.
        let line = shown_command(RUN_SITE).replace("~/", "");
        program.args(line.split(' ').skip_while(|word| *word != "dev"));
        program.args(["--allow-net-admin", "--no-open", "--json"]);
        program.stdout(File::create(self.home.path().join("output")).unwrap());
        self.child = Some(program.current_dir(self.home.path()).spawn().unwrap());
    }

    fn stop(&mut self, signal: Signal) -> Option<i32> {
        let mut child = self.child.take()?;
        kill(Pid::from_raw(child.id().try_into().unwrap()), signal).unwrap();
        child.wait().unwrap().code()
    }

    fn path(&self, file: &str) -> PathBuf {
        self.home.path().join("site").join(file)
    }

    /// Saves by renaming, as many editors do.
    fn save(&self, file: &str, text: &str) {
        let temporary = self.path(&format!("{file}~"));
        fs::write(&temporary, text).unwrap();
        fs::rename(temporary, self.path(file)).unwrap();
    }

    fn edit(&self, file: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.path(file)).unwrap();
        assert_has(&text, &[old]);
        self.save(file, &text.replace(old, new));
    }

    fn lines(&self) -> Vec<Value> {
        let output = fs::read_to_string(self.home.path().join("output")).unwrap_or_default();
        output.lines().flat_map(serde_json::from_str).collect()
    }

    /// Waits until the newest report has this state, and contains `part`.
    #[track_caller]
    fn reports(&self, state: &str, part: &str) {
        wait_for(&format!("{state}: {part}"), || {
            let newest = self.lines().into_iter().rfind(|line| line["state"].is_string());
            newest.is_some_and(|line| line["state"] == state && line.to_string().contains(part))
        });
    }

    /// Waits for the newest link to a port of a host.
    #[track_caller]
    fn link(&self, host: &str, port: u16) -> String {
        let find = || {
            let mut lines = self.lines().into_iter();
            let line = lines.rfind(|line| line["host"] == host && line["port"] == port)?;
            Some(line["url"].as_str()?.to_owned())
        };
        wait_for(&format!("a link to {host}:{port}"), || find().is_some());
        find().unwrap()
    }

    fn newest_text(&self) -> String {
        let newest = self.lines().into_iter().rfind(|line| line["state"].is_string());
        newest.unwrap()["text"].as_str().unwrap().to_owned()
    }

    /// Waits until the link of a host leads to a page with this text.
    #[track_caller]
    fn serves(&self, host: &str, text: &str) {
        let page = || {
            let link = self.lines().into_iter().find(|line| line["host"] == host)?;
            browser().get(link["url"].as_str()?).call().ok()?.body_mut().read_to_string().ok()
        };
        wait_for(&format!("{text} on {host}"), || page().is_some_and(|page| page.contains(text)));
    }

    /// Clicks a button of the picture as soon as it is on offer.
    fn click(&self, word: &str, node: &str) {
        let lines = self.lines();
        let (page, token) = lines[0]["local_url"].as_str().unwrap().split_once('#').unwrap();
        wait_for(word, || {
            let request = browser().post(format!("{page}act"));
            let request = request.header("Authorization", format!("Bearer {token}"));
            request.send(json!({"word": word, "node": node}).to_string()).is_ok()
        });
    }

    fn cluster(&self) -> String {
        self.lines()[0]["cluster"].as_str().unwrap().to_owned()
    }

    /// Waits until a command succeeds on web1.
    #[track_caller]
    fn passes(&self, script: &str) {
        let mut command = Command::new(XTASK);
        command.args(["cluster", "--name", &self.cluster(), "exec", "h1", "--", script]);
        wait_for(script, || command.output().unwrap().status.success());
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        self.stop(Signal::SIGTERM);
        if std::thread::panicking() {
            self.lines().iter().for_each(|line| eprintln!("{line}"));
        }
    }
}

fn browser() -> ureq::Agent {
    let settings = ureq::Agent::config_builder().proxy(None);
    settings.timeout_global(Some(Duration::from_mins(2))).build().into()
}

#[test]
fn page_shows_the_files_that_these_tests_run() {
    let role = include_str!("../../../examples/first-site/roles/web/role.yaml");
    assert_has(CHAPTER, &[role, WITH_BALANCER]);
}

#[test]
fn page_has_no_other_commands_than_these_tests() {
    let blocks = CHAPTER.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    let commands: Vec<&str> = blocks.flat_map(str::lines).collect();
    assert_eq!(commands, [COPY_SITE, RUN_SITE, COPY_BALANCER].map(shown_command));
}

#[test]
fn dev_needs_consent_for_systemd() {
    assert_has(&run(Command::new(XTASK).arg("dev"), 2), &["pass --allow-systemd"]);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_dev_follows_a_site_through_typos_and_faults() {
    let mut dev = Dev::new();
    let real_cluster = TcpListener::bind("127.0.0.1:0").unwrap();
    real_cluster.set_nonblocking(true).unwrap();
    let agent = lab::agent_program().unwrap();
    let mut program = Command::new(&agent);
    program.env("QUORATE_SEEDS", format!("http://{}", real_cluster.local_addr().unwrap()));
    program.env("PATH", format!("{}:/usr/sbin:/usr/bin", PROGRAM.parent().unwrap().display()));
    // With the toolkit's cache, Debian is downloaded only once.
    std::os::unix::fs::symlink(lab::paths::target(), dev.home.path().join("quorate-book")).unwrap();
    program.env("XDG_CACHE_HOME", dev.home.path());

    dev.edit(ROLE, "running", "runing");
    dev.start(&mut program);
    dev.reports("mistake", "role.yaml:4");
    dev.edit(ROLE, "runing", "running");
    dev.reports("running", "Deploy 1 runs on web1, web2, web3");
    assert!(dev.lines().iter().all(|line| !line.to_string().contains("warning:")));

    edit_the_page(&dev);
    cut_off_a_host(&dev);
    add_a_balancer(&dev);
    add_a_package_while_hosts_are_down(&dev);
    add_a_secret_and_rename_the_site(&dev);

    assert!(dev.lines().iter().all(|line| line["port"].is_null() || line["port"] == 80));
    assert!(real_cluster.accept().is_err());
    assert_eq!(dev.stop(Signal::SIGINT), Some(130));
    let filter = format!("name=quorate-{}-", dev.cluster());
    assert_eq!(run(Command::new("docker").args(["ps", "-aqf", &filter]), 0), "");
}

fn edit_the_page(dev: &Dev) {
    dev.save(".site.yaml.swp", "left by an editor");
    dev.edit(PAGE, "me.host", "me.hots");
    dev.reports("mistake", "index.html:2");
    dev.serves("web2", "Hello from web2");
    dev.edit(PAGE, "me.hots", "me.host");
    dev.reports("running", "Deploy 1 runs");

    // The next save must not wait for a deploy that hangs.
    dev.edit(ROLE, "127.0.0.1/", "127.0.0.1/missing");
    dev.reports("busy", "probe[health]");
    dev.edit(ROLE, "127.0.0.1/missing", "127.0.0.1/");
    dev.edit(PAGE, "Hello", "Welcome");
    for host in WEB {
        dev.serves(host, &format!("Welcome from {host}"));
    }
}

fn cut_off_a_host(dev: &Dev) {
    for words in [&["isolate", "h3"][..], &["heal"]] {
        run(Command::new(XTASK).args(["cluster", "--name", &dev.cluster()]).args(words), 0);
    }
}

fn add_a_balancer(dev: &Dev) {
    dev.type_in_clone(COPY_BALANCER);
    dev.save("site.yaml", WITH_BALANCER);
    dev.reports("running", "lb1, web1, web2, web3");
    for host in WEB {
        dev.serves("lb1", &format!("Welcome from {host}"));
    }
    dev.passes("getent hosts lb1");

    let configuration = "roles/balancer/haproxy.cfg";
    dev.edit(configuration, "roundrobin", "roundrobbin");
    dev.reports("failed", "its last output: ");
    assert_has(&dev.newest_text(), &["\n  "]);
    dev.edit(configuration, "roundrobbin", "roundrobin");
    dev.reports("running", "lb1, web1, web2, web3");
}

fn add_a_package_while_hosts_are_down(dev: &Dev) {
    dev.edit(ROLE, "[{name: nginx}]", "[{name: nginx}, {name: helllo}]");
    dev.reports("mistake", "role.yaml:2");

    // Deploys go through the first host by name.
    dev.click("kill", "lb1");
    dev.click("kill", "web1");
    dev.edit(ROLE, "helllo", "hello");
    dev.reports("running", "runs on web2, web3");

    dev.click("kill", "web2");
    dev.reports("failed", "no quorum");
    dev.edit(PAGE, "Welcome", "Back");
    dev.reports("failed", "not deployed yet");
    dev.click("start", "web2");
    dev.click("start", "web1");
    dev.serves("web1", "Back from web1");
    dev.passes("hello");
}

fn add_a_secret_and_rename_the_site(dev: &Dev) {
    let site = "language: 3\ngraph: renamed\n\
        groups: {web: [web1]}\nvars: {word: null}\n\
        overrides: [{hosts: ['*'], secrets: {word: secrets/word.age}}]\n\
        resources: {file: [{name: /word, mode: '0600', content: '{{ word }}'}]}\n";
    fs::create_dir(dev.path("secrets")).unwrap();
    dev.save("secrets/word.age", "age-encryption.org/v1\n");
    dev.save("site.yaml", site);
    dev.reports("running", "runs on web1\"");
    dev.passes("grep dummy-word /word && test ! -e /var/www/html/index.html");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_dev_forgets_the_history_of_a_site() {
    let mut dev = Dev::new();
    fs::remove_dir_all(dev.path("roles")).unwrap();
    let save = |dev: &Dev, hosts: &str, file: &str| {
        let site = format!(
            "language: 3\ngraph: g\ngone: forget\ngroups: {{web: [{hosts}]}}\nresources:\n  \
             file: [{{name: {file}, content: a}}]\n  exec: [{{name: load, cmd: cat /app.conf, \
             after: 'file[{file}]'}}]\n"
        );
        dev.save("site.yaml", &site);
    };
    save(&dev, "web_1", "/app.conf");
    dev.start(&mut Command::new(XTASK));
    dev.reports("running", "runs on web_1");

    // The command works only because of the deleted resource. The only host holds the store.
    save(&dev, "web_1", "/other");
    dev.reports("running", "left behind on web_1: file[/app.conf]");
    dev.click("rebuild", "web_1");
    dev.reports("failed", "exec[load] failed");
    assert!(!dev.newest_text().contains("left behind"));

    save(&dev, "web_1, wbe2", "/app.conf");
    dev.reports("running", "did you mean `web_1`?");
    dev.passes("grep wbe2 /etc/hosts");

    // This time, the store moves to the other host.
    dev.click("rebuild", "web_1");
    wait_for("the rebuild", || dev.lines().iter().any(|line| line["title"] == "Removing web_1"));
    dev.reports("running", "runs on wbe2, web_1");
    dev.passes("test -e /app.conf && test ! -e /other");

    save(&dev, "web_1", "/app.conf");
    dev.reports("running", "runs on web_1");
    assert_eq!(dev.newest_text(), "");
    dev.passes("! grep wbe2 /etc/hosts");
    let filter = format!("name=quorate-{}-h", dev.cluster());
    assert_eq!(run(Command::new("docker").args(["ps", "-aqf", &filter]), 0).lines().count(), 1);
}

/// Listens on `[::]`. It redirects as nginx does, and echoes a line after an upgrade.
const SHOP: &str = r#"#!/usr/bin/perl
use Socket qw(:all);
socket($s, AF_INET6, SOCK_STREAM, 0) && bind($s, pack_sockaddr_in6(9100, IN6ADDR_ANY)) or die $!;
listen($s, 9);
while (accept($c, $s)) {
    if (fork) { close $c; next }
    select $c; $| = 1; $/ = "\r\n\r\n";
    while (<$c>) {
        if (/^Upgrade: echo/m) {
            print "HTTP/1.1 101 Yes\r\nUpgrade: echo\r\nConnection: upgrade\r\n\r\n", "hello ";
            $/ = "\n"; print scalar <$c>; exit;
        }
        ($name) = /^Host: ([^:\r]+)/m;
        print "HTTP/1.1 301 Go\r\nLocation: http://$name:9100/docs/\r\nContent-Length: 0\r\n\r\n";
    }
    exit;
}
"#;

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_dev_retries_after_a_save_and_a_click() {
    let mut dev = Dev::new();
    fs::remove_dir_all(dev.path("roles")).unwrap();
    let site = "language: 3
graph: g
groups: {web: [web1]}
resources:
  file: [{name: /tmp/other, content: old}]
  exec:
  - {name: first, cmd: test -e /tmp/first, meta: {retry: 0}}
  - {name: second, cmd: test -e /tmp/second, meta: {retry: 0}, after: 'exec[first]'}
";
    dev.save("site.yaml", site);
    dev.start(&mut Command::new(XTASK));
    dev.reports("failed", "Deploy 1 has a problem");

    dev.edit("site.yaml", "old", "new");
    dev.reports("failed", "Deploy 2 has not fixed an earlier problem");
    assert!(dev.lines().iter().all(|line| line["title"] != "Deploy 2 has a problem on web1"));

    dev.passes("touch /tmp/first");
    dev.edit("site.yaml", "new", "new");
    dev.reports("failed", "exec[second] failed");

    dev.passes("touch /tmp/second");
    dev.click("retry", "web1");
    dev.reports("running", "Deploy 2 runs");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_dev_link_follows_redirects_and_keeps_its_port() {
    let mut dev = Dev::new();
    fs::remove_dir_all(dev.path("roles")).unwrap();
    dev.save("shop.pl", SHOP);
    let site = r#"language: 3
graph: g
groups: {web: [web1]}
resources:
  file:
  - {name: /usr/local/bin/shop, source: shop.pl, mode: "0755"}
  - {name: /etc/systemd/system/shop.service, content: "[Service]\nExecStart=/usr/local/bin/shop\n"}
  svc: [{name: shop, state: running, after: "file[/usr/local/bin/shop]"}]
"#;
    dev.save("site.yaml", site);
    dev.start(&mut Command::new(XTASK));
    let link = dev.link("web1", 9100);
    let port = link.trim_end_matches('/').rsplit(':').next().unwrap();
    let exchange = |requests: &str| {
        let mut connection = TcpStream::connect(format!("127.0.0.1:{port}")).unwrap();
        connection.set_read_timeout(Some(Duration::from_mins(2))).unwrap();
        connection.write_all(requests.as_bytes()).unwrap();
        let mut responses = String::new();
        connection.read_to_string(&mut responses).unwrap();
        responses
    };
    let get = |host: &str| format!("GET /docs HTTP/1.1\r\nHost: {host}:{port}\r\n\r\n");

    let responses = exchange(&["127.0.0.1", "shop.localhost", "other.test"].map(get).concat());
    let named = format!("Location: http://shop.localhost:{port}/docs/");
    assert_has(&responses, &[&format!("Location: {link}docs/"), &named, "403 Forbidden"]);
    assert!(!responses.contains("other.test"), "{responses}");

    let upgrade = "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\nUpgrade: echo";
    assert_has(&exchange(&format!("{upgrade}\r\n\r\nagain\n")), &["101 Yes", "hello again"]);

    dev.stop(Signal::SIGINT);
    dev.start(&mut Command::new(XTASK));
    assert_eq!(dev.link("web1", 9100), link);
}

mod timing {
    use std::time::Instant;

    use super::*;

    // tier: long
    #[test]
    #[ignore = "needs a container engine"]
    fn engine_saved_template_is_served_within_two_seconds() {
        let mut dev = Dev::new();
        dev.start(&mut Command::new(XTASK));

        let mut times = Vec::new();
        for deploy in 1..=11 {
            dev.reports("running", &format!("Deploy {deploy} runs"));
            let start = Instant::now();
            dev.save(PAGE, &format!("edit {deploy} on {{{{ me.host }}}}"));
            for host in WEB {
                dev.serves(host, &format!("edit {deploy} on {host}"));
            }
            times.push(start.elapsed());
        }

        times.sort();
        let what = "median time until three nodes serve a save";
        crate::engine_cluster::assert_within(what, 2.0, times[times.len() / 2]);
    }
}
