//! Moves the primary of a real Redis pair after its host has died, as the book's page "One file
//! from many exports" describes. The cluster has authentication.

use super::support::Nodes;

const REDIS: &str = r#"resources:
  pkg: [{name: redis-server}]
  file:
  - name: /etc/redis/redis.conf
    after: pkg[redis-server]
    notify: svc[redis-server]
    content: |
      protected-mode no
      dir /var/lib/redis
      appendonly yes
      repl-diskless-sync-delay 0
      repl-ping-replica-period 1
      repl-timeout 5
      include /etc/redis-role.conf
  svc: [{name: redis-server, state: running, refresh: restart}]
"#;

const PRIMARY: &str = r#"resources:
  file: [{name: /etc/redis-role.conf, content: "", mode: "0644", notify: "svc[redis-server]"}]
  probe:
  - {name: primary, cmd: "redis-cli role | grep -x master", shell: /bin/sh,
     after: "svc[redis-server]"}
  value:
  - {name: database, any: "{{ me.facts.ip }}", after: "probe[primary]",
     export: {lifetime: permanent}}
"#;

const REPLICA: &str = r#"resources:
  probe:
  - name: replication
    cmd: |
      state=$(redis-cli info replication | grep -E '^(role|master_link_status):')
      echo "$state"
      echo "$state" | grep -q :up
    shell: /bin/sh
    user: redis
    every: 1s
    after: svc[redis-server]
  value:
  - name: replica
    any: "{{ me.facts.ip }}"
    after: probe[replication]
    export: {while: "probe[replication]"}
collect:
- rule: primary
  kind: value
  where: {name: database}
  expect: {min: 1, max: 1, block: true}
  notify: svc[redis-server]
  gather:
    kind: file
    name: redis-role
    path: /etc/redis-role.conf
    mode: "0644"
    content: "replicaof {{ exports[0].fields.any }} 6379\n"
"#;

/// The application counts in the database, and reads its address only when it starts.
const SHOP: &str = r#"resources:
  pkg: [{name: redis-tools, before: "svc[shop]"}]
  file:
  - name: /etc/systemd/system/shop.service
    content: |
      [Service]
      EnvironmentFile=/etc/shop.env
      ExecStart=/bin/sh -c 'while sleep 0.2; do timeout 2 redis-cli -h $DATABASE incr orders; done'
      StandardOutput=append:/root/orders
      StandardError=null
  svc: [{name: shop, state: running, refresh: restart}]
collect:
- rule: database
  kind: value
  where: {name: database}
  expect: {min: 1, max: 1, block: true}
  notify: svc[shop]
  gather: {kind: file, name: shop-settings, path: /etc/shop.env,
           content: "DATABASE={{ exports[0].fields.any }}\n"}
- rule: replicas
  kind: value
  where: {name: replica}
  gather: {kind: file, name: replicas, path: /root/replicas,
           content: "[{% for e in exports %}{{ e.host }}{% endfor %}]"}
"#;

#[track_caller]
fn deploy(nodes: &Nodes, primary: &str, replica: &str) -> String {
    nodes.write(
        "/root/site/site.yaml",
        &format!(
            "language: 3\ngraph: failover\nroles:\n- {{role: redis, hosts: [h2, h3]}}\n\
             - {{role: primary, hosts: [{primary}]}}\n- {{role: replica, hosts: [{replica}]}}\n\
             - {{role: shop, hosts: [h1]}}\n"
        ),
    );
    nodes.sh("quorate deploy --steps 1,all --wait 200 /root/site")
}

#[track_caller]
fn await_replicas(nodes: &Nodes, hosts: &str) {
    nodes.until(&format!("cat /root/replicas; grep -qxF '[{hosts}]' /root/replicas"));
}

/// Waits until the host has ten more orders than now, and returns their number.
#[track_caller]
fn await_orders(nodes: &Nodes, host: &str) -> u64 {
    let get = format!("redis-cli -h {host} get orders");
    let before: u64 = nodes.until(&format!("{get} | grep -x '[0-9][0-9]*'")).parse().unwrap();
    nodes.until(&format!("[ $({get}) -ge {} ]", before + 10));
    before + 10
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_application_follows_the_failover_of_redis() {
    let nodes = Nodes::for_deploys(&["--nodes", "3", "--packages", "redis-server"]);
    nodes.sh("quorate cluster auth enable");
    for (role, text) in
        [("redis", REDIS), ("primary", PRIMARY), ("replica", REPLICA), ("shop", SHOP)]
    {
        nodes.write(&format!("/root/site/roles/{role}/role.yaml"), text);
    }
    deploy(&nodes, "h2", "h3");
    await_replicas(&nodes, "h3");
    await_orders(&nodes, "h3");

    // Redis runs and answers, but only the command can tell that it no longer replicates.
    nodes.sh("redis-cli -h h3 replicaof no one");
    await_replicas(&nodes, "");
    nodes.until("quorate status --on h3 | grep 'exited with code 1: role:master'");
    nodes.sh("redis-cli -h h3 replicaof h2 6379");
    await_replicas(&nodes, "h3");
    let replicated = await_orders(&nodes, "h3");

    nodes.cluster(&["kill", "h2"]);
    await_replicas(&nodes, "");
    nodes.until("quorate host list | grep '^h2 .*offline'");
    deploy(&nodes, "h3", "h2");
    assert!(await_orders(&nodes, "h3") > replicated + 10, "the orders have survived");

    nodes.cluster(&["start", "h2"]);
    await_replicas(&nodes, "h2");
    await_orders(&nodes, "h2");
    nodes.until("quorate deploy status --check");
}
