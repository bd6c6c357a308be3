//! Takes the three ZooKeepers of the example `quorum` through routine work.

use super::support::{Nodes, Output};

const SITE: &str = include_str!("../../../examples/quorum/site/site.yaml");
const ROLE: &str = include_str!("../../../examples/quorum/site/roles/zookeeper/role.yaml");

struct Ensemble(Nodes);

impl Ensemble {
    /// The book's members h1 to h4 are h2 to h5 here, because h1 has the store.
    #[track_caller]
    fn deploy(&self, members: &str, setting: &str, wait: u32, code: i32) -> String {
        let site = SITE.replace("h1, h2, h3", members).replace("h1: 1", "h5: 5");
        self.0.write("/root/site/site.yaml", &site);
        let role = ROLE.replace("syncLimit=5", setting);
        self.0.write("/root/site/roles/zookeeper/role.yaml", &role);
        let Output { status, output } =
            self.0.try_sh(&format!("quorate deploy --wait {wait} /root/site"));
        assert_eq!(status, code, "{setting}: {output}");
        output
    }

    fn succeeds_on(&self, host: &str, script: &str) -> bool {
        self.0.try_cluster(&["exec", host, "--", "bash", "-c", script]).status == 0
    }

    fn count(&self, hosts: &[&str], script: &str) -> usize {
        hosts.iter().filter(|host| self.succeeds_on(host, script)).count()
    }
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_zookeeper_keeps_its_quorum_through_routine_work() {
    const SERVES: &str = "exec 3<>/dev/tcp/127.0.0.1/2181 && echo srvr >&3 && grep -q ^Mode: <&3";
    let has = |setting: &str| format!("grep -q {setting} /etc/zookeeper/conf/zoo.cfg");
    let flags = ["--nodes", "5", "--packages", "zookeeperd"];
    let ensemble = Ensemble(Nodes::for_deploys(&flags));
    ensemble.0.sh("mkdir -p /root/site/roles/zookeeper");
    let (members, all) = ("h2, h3, h4", ["h2", "h3", "h4"]);
    ensemble.deploy(members, "syncLimit=5", 280, 0);

    ensemble.deploy(members, "syncLimit=many", 200, 6);
    assert_eq!(ensemble.count(&all, &has("many")), 1);
    assert_eq!(ensemble.count(&all, SERVES), 2);
    ensemble.deploy(members, "syncLimit=6", 200, 0);
    assert_eq!(ensemble.count(&all, &has("syncLimit=6")), 3);

    ensemble.0.cluster(&["kill", "h4"]);
    ensemble.0.until("quorate host list | grep 'h4.*offline'");
    let output = ensemble.deploy(members, "syncLimit=7", 20, 6);
    assert!(output.contains("would wait for h4"), "{output}");
    assert_eq!(ensemble.count(&all[..2], &has("syncLimit=6")), 2);
    assert_eq!(ensemble.count(&all[..2], SERVES), 2);

    let code = "$(quorate host remove h4 --dry-run | sed -n 's/.*--confirm //p')";
    ensemble.0.sh(&format!("quorate host remove h4 --confirm {code}"));
    ensemble.deploy("h2, h3, h5", "syncLimit=7", 20, 6);
    assert_eq!(ensemble.count(&all[..2], SERVES), 2);
    ensemble.0.sh("quorate lock release h2");
    ensemble.deploy("h2, h3, h5", "syncLimit=7", 200, 0);
    assert_eq!(ensemble.count(&["h2", "h3", "h5"], SERVES), 3);
}
