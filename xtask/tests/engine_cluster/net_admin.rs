//! Tests nodes that may change their own network: floating addresses, cuts and isolation.

use super::{Named, need_engine};

const UP: [&str; 4] = ["up", "--no-agents", "--internal", "--allow-net-admin"];
const PING_FLOATING: &str = "ping -c 1 -W 2 192.168.214.100";

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_cut_covers_a_floating_address() {
    need_engine();
    let demo = Named::new("floating");
    let sh = |code, nodes, script| demo.expect(code, &["exec", nodes, "--", script]);
    demo.expect(0, &[&UP[..], &["--subnet", "192.168.214.0/24"]].concat());
    assert!(demo.expect(5, &UP[..3]).contains("it was started with --allow-net-admin"));

    let add_floating = "ip address add 192.168.214.100/24 dev eth0";
    sh(0, "h1", add_floating);
    demo.until(&["exec", "all", "--timeout", "60", "--", PING_FLOATING]);

    // Only h1 can enforce this cut, because the route of h2 does not cover the address.
    demo.expect(0, &["partition", "h2", "--from", "h1", "--one-way"]);
    sh(1, "h2", PING_FLOATING);
    sh(0, "h3", PING_FLOATING);

    demo.expect(0, &["restart", "all"]);
    sh(0, "h1", add_floating);
    sh(0, "h2", "ip route del 192.168.214.11");
    demo.until(&["exec", "h3", "--", PING_FLOATING]);
    sh(1, "h2", PING_FLOATING);
    sh(1, "h2", "ping -c 1 -W 2 h1");

    demo.expect(0, &["heal", "all"]);
    demo.until(&["exec", "h2", "--", PING_FLOATING]);

    demo.expect(0, &["partition", "h1", "--from", "all", "--for", "30"]);
    demo.until(&["exec", "all", "--", PING_FLOATING]);

    demo.expect(0, &["down"]);
    assert_eq!(demo.left(), Vec::<String>::new());
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_own_routes_do_not_lead_out_of_an_internal_cluster() {
    need_engine();
    let other = Named::new("outside");
    other.expect(0, &["up", "--no-agents", "--nodes", "2", "--subnet", "192.168.216.0/24"]);
    other.expect(0, &["exec", "h1", "--", "httpd -p 8080 -h /etc"]);
    let fetch = "nc -w 2 192.168.216.11 8080 </dev/null";
    other.until(&["exec", "h2", "--", fetch]);

    let demo = Named::new("inside");
    demo.expect(0, &[&UP[..], &["--nodes", "1", "--subnet", "192.168.215.0/24"]].concat());
    for change in
        ["ip route replace default via 192.168.215.1", "ip address add 192.168.216.99/24 dev eth0"]
    {
        other.expect(0, &["exec", "h2", "--", &format!("! {change}")]);
        demo.expect(0, &["exec", "h1", "--", change]);
        demo.expect(1, &["exec", "h1", "--", fetch]);
    }
}
