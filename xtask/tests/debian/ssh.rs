//! Tests `quorate apply` and `quorate host add` with a real sshd.

use crate::debian::servers::Servers;

const SITE: &str = r#"language: 2
graph: site
vars: {key: ""}
overrides: [{hosts: [h2], secrets: {key: key.age}}]
resources:
  password: [{name: db, saved: true}]
  file:
  - {name: /etc/key, content: "{{ vars.key }}", mode: "0600", hosts: {labels: {role: db}}}
"#;

#[test]
#[ignore = "needs a container engine"]
fn engine_server_gets_a_site_once_and_then_a_cluster() {
    let laptop = Servers::bare(1);
    laptop.write("/site/site.yaml", SITE);
    laptop.sh("age-keygen -o /key; printf opensesame | age -e -i /key >/site/key.age");
    let apply = "quorate apply /site --label role=db --age-identity /key";
    laptop.expect(&format!("{apply} ssh://nobody@h2"), 1, "cannot log in");
    laptop.expect(&format!("{apply} ssh://h2"), 0, "2 changed, 0 unchanged, 0 failed");
    laptop.expect(&format!("{apply} ssh://h2"), 0, "0 changed, 2 unchanged, 0 failed");
    let traces = "grep -rl opensesame /etc /var/lib/quorate /var/log; ! pgrep -f '[r]un stdin'";
    assert_eq!(laptop.on("h2", traces), "/etc/key");

    laptop.expect("quorate host add --init --label role=db ssh://h2", 0, "created the cluster");
    let status = laptop.expect("quorate cluster status", 0, "not restricted");
    assert!(!status.contains("not protected"), "{status}");
    laptop.expect("quorate deploy --age-identity /key /site", 0, "converged");
    assert_eq!(laptop.sh("quorate events --on h2 | grep -c 'password created'"), "1");
    laptop.expect(&format!("{apply} ssh://h2"), 3, "this host is in a cluster");
    laptop.expect("quorate host reboot --on all", 3, "--allow-gap");

    let daemon = "quorate exec --on h2 --user admin --timeout 1 -- setsid --wait sleep 999";
    laptop.expect(daemon, 6, "killed after --timeout");
    laptop.until("! ssh h2 pgrep -x sleep");
}
