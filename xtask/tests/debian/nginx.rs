//! Checks each row of the table in the book's page "Health checks and safe restarts", with nginx
//! backends behind haproxy.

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
        let mut site = "language: 3\ngraph: farm\ngone: remove\nvars:\n".to_owned();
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
        let command = format!("quorate deploy --again --allow-undo 50 {flags} /root/site");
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

/// The first word of each cell in the book's table, by the row's first cell.
fn table_of_the_book() -> BTreeMap<String, [bool; 3]> {
    let page = std::fs::read_to_string(lab::paths::root().join("book/src/health.md")).unwrap();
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
    let seen = farm.observe("release=7", "--on h2,h3");
    note("restart while the balancer is paused", seen, farm.rolls_back("release=8", "--on h2,h3"));
    farm.nodes.sh("quorate resume");
    farm.succeed("release=9", "--wait 120");

    let rolls_back = farm.rolls_back("web=h2 broken=true", "");
    note("remove a service", farm.observe("web=", ""), rolls_back);
    assert_eq!(found, table_of_the_book());
}
