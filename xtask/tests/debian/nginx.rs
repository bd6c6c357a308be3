//! Checks the book's page "Rolling restarts" with nginx backends: each row of its table, and bad
//! releases under load. Their balancer, haproxy, has no checks and no retries.

use std::collections::BTreeMap;

use super::support::{Nodes, Output};

const WEB: &str = r#"resources:
  pkg:
  - {name: nginx}
  - {name: shop-pages, state: "{{ pages }}", notify: "svc[nginx]"}
  file:
  - name: /etc/nginx/conf.d/shop.conf
    after: pkg[nginx]
    notify: svc[nginx]
    content: |
      server {
        listen 8080;
        if (!-f /srv/pages/index) { return 500; }
        if (-f /run/crashed-{{ release }}) { return 500; }
        location / { return {{ status }} "{{ me.host }} {{ release }}\n"; }
        location /health { return {{ status }}; }
        location /database { include /etc/shop-database.conf; }
      }
  svc: [{name: nginx, state: running, refresh: "{{ refresh }}", lock: web}]
  probe:
  - {name: health, url: "http://127.0.0.1:8080/{{ check }}", every: 1s, fall: 1, rise: "{{ rise }}",
     timeout: 20, after: "svc[nginx]"}
  value:
  - {name: backend, any: "{{ me.facts.ip }}:8080", after: "probe[health]",
     export: {while: "probe[health]"}}
collect:
- rule: database
  kind: value
  where: {name: database}
  expect: {min: 1, max: 1, block: true}
  notify: svc[nginx]
  gather: {kind: file, name: database, path: /etc/shop-database.conf,
           content: "proxy_pass http://{{ exports[0].fields.any }};"}
"#;

const BALANCER: &str = r#"resources:
  pkg: [{name: haproxy}]
  svc: [{name: haproxy, state: running, lock: balancer}]
collect:
- rule: backends
  kind: value
  where: {name: backend}
  notify: svc[haproxy]
  gather:
    kind: file
    name: haproxy
    path: /etc/haproxy/haproxy.cfg
    content: |
      listen shop
        bind :80
        mode http
        retries 0
        timeout connect {{ vars.connect }}
        timeout client 30s
        timeout server 30s
      {% for e in exports %}
        server {{ e.host }} {{ e.fields.any }}
      {% endfor %}
"#;

const DATABASE: &str = r#"resources:
  value: [{name: database, any: "{{ me.facts.ip }}:5432", export: {lifetime: permanent}}]
"#;

/// Runs on each node. Version 3 of the package lacks its page.
const SET_UP: &str = r#"cd /root
for version in 1 2 3; do
    rm -rf pages; mkdir -p pages/DEBIAN pages/srv/pages
    printf 'Package: shop-pages\nVersion: %s\n' $version >pages/DEBIAN/control
    printf 'Architecture: all\nMaintainer: a <a@b>\nDescription: d\n' >>pages/DEBIAN/control
    [ $version = 3 ] || echo $version >pages/srv/pages/index
    dpkg-deb --build pages pages$version.deb; repo-add pages$version.deb
done
apt-get -qq update
"#;

/// Breaks each release whose name starts with `late`, five seconds after nginx has loaded it.
const SABOTEUR: &str = r#"while sleep 0.2; do
    release=$(wget --tries 1 -qO- 127.0.0.1:8080 | grep -o 'late.*') || continue
    sleep 5
    touch "/run/crashed-$release"
done"#;

/// Stands in for a database that nginx can ask.
const DATABASE_SERVER: &str = r#"use IO::Socket::INET;
my $server = IO::Socket::INET->new(LocalPort => 5432, Listen => 64, ReuseAddr => 1) or die $@;
while (my $client = $server->accept) {
    while (<$client>) { last if /^\r?$/ }
    print $client "HTTP/1.0 200 OK\r\n\r\nrows\n";
}"#;

/// Asks the balancer all the time, and records each answer.
const CLIENT: &str =
    "while sleep 0.02; do wget --tries 1 -qO- 127.0.0.1 || echo LOST; done >>/root/answers";

struct Farm {
    nodes: Nodes,
    /// The site's variables, and its hosts in `web` and `database`.
    settings: BTreeMap<String, String>,
}

impl Farm {
    /// h1 is the balancer. `settings` are words such as `release=2`.
    fn open(count: &str, settings: &str) -> Farm {
        let nodes = Nodes::for_deploys(&["--nodes", count]);
        nodes.cluster(&["exec", "--all", "--timeout", "240s", "--", "sh", "-ec", SET_UP]);
        for (role, text) in [("web", WEB), ("balancer", BALANCER), ("database", DATABASE)] {
            nodes.write(&format!("/root/site/roles/{role}/role.yaml"), text);
        }

        let mut farm = Farm { nodes, settings: BTreeMap::new() };
        farm.set("release=1 status=200 pages=1 refresh=reload check=health rise=1 connect=5s");
        farm.set("database=h1 broken=false");
        farm.succeed(settings, "--wait 220");
        farm
    }

    fn set(&mut self, settings: &str) {
        for (name, value) in settings.split_whitespace().filter_map(|word| word.split_once('=')) {
            self.settings.insert(name.to_owned(), value.to_owned());
        }
    }

    fn deploy(&mut self, settings: &str, flags: &str) -> Output {
        self.set(settings);
        let mut site = "language: 3\ngraph: farm\nvars:\n".to_owned();
        for (name, value) in &self.settings {
            if !["web", "database", "broken"].contains(&name.as_str()) {
                site += &format!("  {name}: {value}\n");
            }
        }
        site += "roles:\n- {role: balancer, hosts: [h1]}\n";
        for role in ["web", "database"].iter().filter(|role| !self.settings[**role].is_empty()) {
            site += &format!("- {{role: {role}, hosts: [{}]}}\n", self.settings[*role]);
        }
        if self.settings["broken"] == "true" {
            site += "resources: {exec: [{name: 'false', hosts: [h2, h3]}]}\n";
        }
        self.nodes.write("/root/site/site.yaml", &site);
        let command = format!("quorate deploy --again --confirm all {flags} /root/site");
        self.nodes.try_sh(&command)
    }

    #[track_caller]
    fn succeed(&mut self, settings: &str, flags: &str) {
        let Output { status, output } = self.deploy(settings, flags);
        assert_eq!(status, 0, "{settings}: {output}");
    }

    /// How many turns and complete drains the hosts have had so far.
    fn count_events(&self) -> [usize; 2] {
        let events = self.nodes.sh("quorate events --on all --since 2h");
        ["released the lock", "drained value[backend]"].map(|text| events.matches(text).count())
    }

    /// Whether a deploy makes hosts take turns, and whether it makes them drain.
    fn observe(&mut self, settings: &str, flags: &str) -> [bool; 2] {
        let before = self.count_events();
        self.succeed(settings, &format!("--wait 120 {flags}"));
        self.nodes.until("quorate lock list | grep 'no host holds'");
        let after = self.count_events();
        [after[0] > before[0], after[1] > before[1]]
    }

    /// Whether a deploy in steps is rolled back. The site's files return to their earlier state.
    fn rolls_back(&mut self, settings: &str, flags: &str) -> bool {
        let earlier = self.settings.clone();
        let Output { output, .. } =
            self.deploy(settings, &format!("--steps 1,all --wait 90 {flags}"));
        self.settings = earlier;
        assert!(output.contains("  stored"), "{settings}: {output}");
        output.contains("  rolled back")
    }
}

/// Three backends under load, h2 to h4. h1 and h5 can be their database.
struct BusyFarm(Farm);

impl BusyFarm {
    fn open(settings: &str) -> BusyFarm {
        let farm = BusyFarm(Farm::open("5", &format!("web=h2,h3,h4 {settings}")));
        farm.start_unit("--all", "saboteur", ["sh", "-c", SABOTEUR]);
        farm.start_unit("--all", "database", ["perl", "-e", DATABASE_SERVER]);
        farm.start_unit("h1", "client", ["sh", "-c", CLIENT]);
        farm.await_answers(&["h2", "h3", "h4"], "1");
        farm
    }

    fn start_unit(&self, hosts: &str, name: &str, command: [&str; 3]) {
        let start = ["systemd-run", "--expand-environment=no", "-E", "PATH", "--unit", name];
        self.0.nodes.cluster(&[&["exec", hosts, "--"], &start[..], &command].concat());
    }

    fn on(&self, host: &str, script: &str) {
        self.0.nodes.cluster(&["exec", host, "--timeout", "120s", "--", "sh", "-ec", script]);
    }

    /// Waits until the client's last answers come from exactly these hosts, with this release.
    #[track_caller]
    fn await_answers(&self, hosts: &[&str], release: &str) {
        let wanted = Vec::from_iter(hosts.iter().map(|host| format!("{host} {release}"))).join(" ");
        let answers = "tail -n 30 /root/answers | sort -u | xargs";
        self.0.nodes.until(&format!("seen=$({answers}); echo $seen; [ \"$seen\" = '{wanted}' ]"));
    }

    /// Deploys a bad release, and returns the backends that it has reached.
    #[track_caller]
    fn deploy_bad(&mut self, release: &str, settings: &str) -> Vec<&'static str> {
        let Output { status, output } =
            self.0.deploy(&format!("release={release} {settings}"), "--wait 60");
        assert_eq!(status, 6, "{output}");
        self.backends_with(release)
    }

    fn backends_with(&self, release: &str) -> Vec<&'static str> {
        let mut backends = vec!["h2", "h3", "h4"];
        backends.retain(|host| {
            let grep = ["exec", host, "--", "grep", "-qw", release, "/etc/nginx/conf.d/shop.conf"];
            self.0.nodes.try_cluster(&grep).status == 0
        });
        backends
    }
}

fn other_backends(broken: &[&str]) -> Vec<&'static str> {
    ["h2", "h3", "h4"].into_iter().filter(|host| !broken.contains(host)).collect()
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_bad_reload_breaks_one_backend_also_if_it_is_removed() {
    let mut farm = BusyFarm::open("");
    let broken = farm.deploy_bad("bad", "status=500");
    assert_eq!(broken.len(), 1, "{broken:?}");
    let others = other_backends(&broken);
    farm.await_answers(&others, "1");

    farm.on(broken[0], "systemctl stop quorate");
    farm.0.nodes.until(&format!("quorate host remove --yes {}", broken[0]));
    for host in &others {
        let reason = format!("this change has failed on {}", broken[0]);
        farm.0.nodes.until(&format!("quorate status --on {host} | grep '{reason}'"));
    }
    assert_eq!(farm.backends_with("bad"), broken);

    farm.0.succeed("release=2 status=200", "--wait 120");
    farm.await_answers(&others, "2");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_release_that_fails_after_seconds_goes_no_further() {
    let mut farm = BusyFarm::open("rise=8");
    let broken = farm.deploy_bad("late1", "");
    assert_eq!(broken.len(), 1, "{broken:?}");
    farm.await_answers(&other_backends(&broken), "1");

    // A turn now ends four seconds after the restart. So the failure comes in the second turn.
    farm.0.succeed("release=2 rise=5 refresh=restart", "--wait 120");
    let broken = farm.deploy_bad("late2", "");
    assert!(broken.len() < 3, "{broken:?}");
    farm.await_answers(&other_backends(&broken), "2");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_failover_reaches_the_backends_during_maintenance() {
    let mut farm = BusyFarm::open("refresh=restart");
    farm.0.succeed("release=2 check=database", "--wait 120");
    farm.on("h2", "quorate pause 1h --drain");
    farm.await_answers(&["h3", "h4"], "2");

    farm.on("h1", "systemctl stop database");
    farm.0.nodes.until("tail -n 1 /root/answers | grep LOST");
    farm.0.succeed("database=h5", "--on h1,h5 --wait 120");
    farm.await_answers(&["h3", "h4"], "2");

    farm.on("h2", "quorate resume");
    farm.await_answers(&["h2", "h3", "h4"], "2");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_replacing_a_server_in_steps_loses_no_request() {
    let mut farm = BusyFarm::open("");
    farm.0.succeed("web=h2", "--wait 120");
    farm.await_answers(&["h2"], "1");

    farm.0.nodes.sh(": >/root/answers");
    farm.0.succeed("web=h5", "--steps 1,all --wait 220");
    farm.await_answers(&["h5"], "1");
    assert_eq!(farm.0.nodes.sh("sort -u /root/answers"), "h2 1\nh5 1");
}

/// The first word of each cell in the book's table, by the row's first cell.
fn table_of_the_book() -> BTreeMap<String, [bool; 3]> {
    let path = lab::paths::root().join("book/src/rolling-restarts.md");
    let page = std::fs::read_to_string(path).unwrap();
    let lines = page.lines().skip_while(|line| !line.starts_with("| You "));
    let mut table = BTreeMap::new();
    for line in lines.skip(2).take_while(|line| line.starts_with('|')) {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        assert!(cells[2..5].iter().all(|cell| cell.starts_with("yes") || cell.starts_with("no")));
        table.insert(cells[1].to_owned(), [2, 3, 4].map(|at| cells[at].starts_with("yes")));
    }
    table
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_each_row_of_the_books_table_holds() {
    let mut farm = Farm::open("3", "web=h2,h3");
    let mut found = BTreeMap::new();
    let mut note = |row: &str, [turns, drains]: [bool; 2], rolls_back| {
        eprintln!("{row}: {turns}, {drains}, {rolls_back}");
        found.insert(row.to_owned(), [turns, drains, rolls_back]);
    };

    for (row, good, bad) in [
        ("change a file that reloads the service", "release=2", "status=500"),
        ("change a balancer's template", "connect=6s", "connect=soon"),
        ("upgrade the service's package", "pages=2", "pages=3"),
        ("change a file that restarts the service", "refresh=restart release=3", "status=501"),
    ] {
        let seen = farm.observe(good, "");
        note(row, seen, farm.rolls_back(bad, ""));
    }

    assert_eq!(farm.deploy("release=4 status=502", "--wait 90").status, 6);
    let rolls_back = farm.rolls_back("release=5 status=503", "");
    note("fix a release that has failed", farm.observe("release=6 status=200", ""), rolls_back);

    farm.nodes.sh("quorate pause 1h");
    let before = farm.count_events();
    let blocked = farm.deploy("release=7", "--wait 120 --on h2,h3");
    assert!(blocked.status == 6 && blocked.output.contains("  blocked"), "{}", blocked.output);
    let after = farm.count_events();
    let seen = [after[0] > before[0], after[1] > before[1]];
    note("restart while the balancer is paused", seen, farm.rolls_back("release=8", "--on h2,h3"));
    farm.nodes.sh("quorate resume");
    farm.succeed("release=9", "--wait 120");

    let rolls_back = farm.rolls_back("web=h2 broken=true", "");
    note("remove a service from all hosts", farm.observe("web=", ""), rolls_back);
    assert_eq!(found, table_of_the_book());
}
