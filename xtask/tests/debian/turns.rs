//! Takes two gunicorn backends through bad days, under a client that asks all the time. haproxy has
//! no checks and no retries. gunicorn keeps replacing its workers, and each new one loads the files
//! that are on the disk at that moment.

use super::support::{Nodes, Output};

const SHOP: &str = r#"resources:
  pkg: [{name: gunicorn, before: "svc[shop]"}]
  file:
  - name: /srv/shop.py
    notify: svc[shop]
    content: |
      {{ prelude }}
      def app(environment, respond):
          respond("200 OK", [])
          return [b"{{ me.host }}, release {{ release }}\n"]
  - name: /etc/shop.conf.py
    notify: svc[shop]
    validate: python3 %s
    after: pkg[gunicorn]
    content: |
      bind = "0.0.0.0:{{ port }}"
      workers = {{ workers }}
      max_requests = 20
  - name: /etc/systemd/system/shop.service
    content: |
      [Service]
      ExecStart=/usr/bin/gunicorn --config /etc/shop.conf.py --chdir /srv shop:app
      User=www-data
  svc: [{name: shop, state: running, refresh: restart, lock: shop}]
  probe:
  - {name: health, url: "http://127.0.0.1:{{ port }}/", every: 1s, timeout: 15, after: "svc[shop]"}
  value:
  - name: backend
    any: "{{ me.facts.ip }}:{{ port }}"
    after: probe[health]
    export: {while: "probe[health]"}
"#;

/// Asks the load balancer until `/root/stop` exists, and records each answer.
const CLIENT: &str = "while [ ! -e /root/stop ]; do
    timeout 60 wget --tries 1 -qO- 127.0.0.1 || echo LOST
    sleep 0.02
done >/root/answers 2>&1
";

const GOOD: &str = "prelude: '', port: 8080, workers: 2";
const CANNOT_START: &str = "prelude: import missing, port: 8080, workers: 2";
/// `validate` rejects this configuration, so nothing ever listens on its port.
const REJECTED: &str = "prelude: '', port: 8081, workers: two";

/// The balancer of the example `health` on h1, and gunicorn on h2 and h3.
struct Shop(Nodes);

impl Shop {
    fn open() -> Shop {
        let shop = Shop(Nodes::up(&["--example", "health", "--packages", "gunicorn"]));
        shop.0.write("/root/site/roles/shop/role.yaml", SHOP);
        shop.0.sh("rm /root/site/roles/shop/shop.pl");
        shop.deploy(1, GOOD, "--wait 200", 0);
        shop.await_answers(1, &["h2", "h3"]);

        shop.0.write("/root/client", CLIENT);
        shop.0.sh("systemd-run --unit client -E PATH -p RuntimeMaxSec=1800 sh /root/client");
        shop.0.until("grep -q release /root/answers");
        shop
    }

    #[track_caller]
    fn deploy(&self, release: u32, variables: &str, flags: &str, code: i32) -> String {
        self.0.write(
            "/root/site/site.yaml",
            &format!(
                "language: 3\ngraph: health\nvars: {{release: {release}, {variables}}}\nroles:\n\
                 - {{role: shop, hosts: [h2, h3]}}\n- {{role: balancer, hosts: [h1]}}\n"
            ),
        );
        let Output { status, output } =
            self.0.try_sh(&format!("quorate deploy {flags} /root/site"));
        assert_eq!(status, code, "release {release}: {output}");
        output
    }

    /// Waits until exactly these hosts answer, all with this release.
    #[track_caller]
    fn await_answers(&self, release: u32, hosts: &[&str]) {
        let wanted = Vec::from_iter(hosts.iter().map(|host| format!("{host}, release {release}")));
        let answers = "for n in 1 2 3 4 5 6; do wget -qO- 127.0.0.1; done | sort -u | xargs";
        self.0.until(&format!(
            "seen=$({answers}); echo $seen; [ \"$seen\" = '{}' ]",
            wanted.join(" ")
        ));
    }

    /// Also waits for enough further requests to replace each worker.
    #[track_caller]
    fn assert_no_loss(&self, after: &str) {
        let count: usize = self.0.sh("wc -l </root/answers").parse().unwrap();
        self.0.until(&format!("[ $(wc -l </root/answers) -gt {} ]", count + 100));
        assert_eq!(self.0.sh("grep -v '^h[23], release' /root/answers || true"), "", "{after}");
    }

    /// Shuts the machine down as an operator would, without a word to quorate.
    fn power_off(&self, host: &str) {
        let address = self.0.sh(&format!("getent hosts {host} | cut -d ' ' -f 1"));
        self.0.try_cluster(&["exec", host, "--", "systemctl", "--no-block", "poweroff"]);
        self.0.until(&format!("! ping -c 1 -W 3 {address}"));
    }
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_releases_restarts_and_a_shutdown_lose_no_request() {
    let shop = Shop::open();
    shop.deploy(2, GOOD, "--wait 200", 0);
    shop.await_answers(2, &["h2", "h3"]);
    shop.assert_no_loss("a good release");

    shop.deploy(3, CANNOT_START, "--wait 45", 6);
    shop.assert_no_loss("a bad release");
    shop.deploy(4, GOOD, "--steps 1,all --wait 200", 0);
    shop.await_answers(4, &["h2", "h3"]);
    shop.assert_no_loss("its fix in steps");

    shop.deploy(4, REJECTED, "--wait 45", 6);
    shop.await_answers(4, &["h2", "h3"]);
    shop.assert_no_loss("a rejected configuration");
    shop.0.sh("quorate deploy rollback --wait 200");

    let renamed = SHOP.replace("svc[shop]", "svc[store]").replace("shop.service", "store.service");
    shop.0
        .write("/root/site/roles/shop/role.yaml", &renamed.replace("name: shop,", "name: store,"));
    shop.deploy(4, GOOD, "--confirm all --wait 200", 0);
    shop.assert_no_loss("a rename");

    shop.0.sh("quorate exec --on h2,h3 --drain -- systemctl restart store");
    shop.await_answers(4, &["h2", "h3"]);
    shop.assert_no_loss("a restart by hand");

    shop.power_off("h3");
    shop.await_answers(4, &["h2"]);
    shop.assert_no_loss("a shutdown");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_last_backend_keeps_serving_and_the_deploy_says_why() {
    let shop = Shop::open();
    shop.power_off("h3");
    for (release, variables) in [(2, GOOD), (3, CANNOT_START), (4, GOOD)] {
        let output = shop.deploy(release, variables, "--wait 20", 6);
        assert!(output.contains("h3 is down"), "{output}");
        shop.await_answers(1, &["h2"]);
        shop.assert_no_loss(&format!("release {release} beside a backend that is off"));
    }

    shop.0.cluster(&["restart", "h3"]);
    shop.await_answers(4, &["h2", "h3"]);
    shop.assert_no_loss("the return of the other backend");
}
