//! Tests `user` and `group` with the system's own tools.

use crate::debian::support::Nodes;

const HASH: &str = "$6$salt$IxDD3jeSOb5eB1CX5LBsqZFVkJdido3OUILO5Ifz5iwMuTS4XMS130MTSuDDl3aCI6WouI";

fn graph(resources: &str) -> String {
    format!("graph: site\nresources: {{{resources}}}\n")
}

/// Applies the resources once, expects success, and returns the log.
#[track_caller]
fn apply(node: &Nodes, resources: &str) -> String {
    let run = node.run_once("", &graph(resources));
    assert_eq!(run.status, 0, "{}", run.output);
    run.output
}

#[test]
#[ignore = "needs a container engine"]
fn engine_users_and_groups() {
    let node = Nodes::one();
    accounts_come_before_their_files_and_go_after_them(&node);
    user_keeps_other_groups(&node);
    password_is_set_once_and_is_no_argument(&node);
    user_with_processes_gets_a_group(&node);
    without_root_only_accounts_fail(&node);
    change_by_another_program_during_a_run_gives_a_new_plan(&node);
    removed_user_comes_back(&node);
}

fn accounts_come_before_their_files_and_go_after_them(node: &Nodes) {
    let site = |state: &str| {
        format!(
            "file: [{{name: /srv/a, state: {state}, owner: app, group: apps}}], \
             user: [{{name: app, state: {state}, group: apps}}], \
             group: [{{name: apps, state: {state}}}]"
        )
    };
    node.run_once("--noop", &graph(&site("exists")));
    node.sh("! getent group apps");
    apply(node, &site("exists"));
    assert_eq!(node.sh("stat --format %U:%G /srv/a /home/app"), "app:apps\napp:apps");
    apply(
        node,
        "user: [{name: app, state: absent, group: apps}], group: [{name: apps, state: absent}]",
    );
    assert_eq!(node.sh("getent passwd app || getent group apps || ls /home"), "app");
}

fn user_keeps_other_groups(node: &Nodes) {
    node.sh("useradd --groups sudo ann");
    apply(node, "user: [{name: ann, groups: [users]}]");
    assert_eq!(node.sh("id -nG ann"), "ann sudo users");
    apply(node, "user: [{name: ann, groups: [users], membership: inclusive}]");
    assert_eq!(node.sh("id -nG ann"), "ann users");
}

fn password_is_set_once_and_is_no_argument(node: &Nodes) {
    // These scripts come first in `PATH`, and record what a process list would show.
    for tool in ["useradd", "usermod", "chpasswd"] {
        let script =
            format!("#!/bin/sh\necho {tool} \"$@\" >>/root/calls\nexec /sbin/{tool} \"$@\"\n");
        node.write(&format!("/root/bin/{tool}"), &script);
    }
    node.write("/root/bob.yaml", &graph(&format!("user: [{{name: bob, password: '{HASH}'}}]")));
    let log = node.sh("chmod +x /root/bin/*; PATH=/root/bin:$PATH
         for run in 1 2; do
             quorate run --tmp-prefix --converged-timeout 0 yaml /root/bob.yaml
         done");
    assert_eq!(node.sh("cat /root/calls"), "useradd --create-home bob\nchpasswd --encrypted");
    assert_eq!(node.sh("getent shadow bob | cut -d: -f2"), HASH);
    assert!(!log.contains(HASH), "{log}");
}

fn user_with_processes_gets_a_group(node: &Nodes) {
    node.sh("systemd-run --service-type exec --unit busy --uid ann sleep infinity");
    apply(node, "user: [{name: ann, groups: [staff]}]");
    assert_eq!(node.sh("id -nG ann"), "ann staff users");

    let pid = node.sh("pgrep --uid ann");
    let log = node.run_once("", &graph("user: [{name: ann, uid: 4000}]")).output;
    let error = format!("cannot change the uid of ann: process {pid} runs as this user; stop it");
    assert_eq!(log.matches(&error).count(), 1, "{log}");
}

fn without_root_only_accounts_fail(node: &Nodes) {
    let resources = "user: [{name: eve}], group: [{name: g}], file: [{name: /tmp/ran, content: x}]";
    node.write("/srv/plain.yaml", &graph(resources));
    let run = "quorate run --tmp-prefix --converged-timeout 0 yaml /srv/plain.yaml";
    let log = node.try_sh(&format!("runuser -u bob -- {run}")).output;
    let error = "failed: only root can change users and groups; run the agent as root";
    for id in ["user[eve]", "group[g]"] {
        assert!(log.contains(&format!("{id} {error}")), "{log}");
    }
    assert_eq!(node.sh("cat /tmp/ran"), "x");
}

fn change_by_another_program_during_a_run_gives_a_new_plan(node: &Nodes) {
    // The group goes after the agent has planned to use it.
    node.write("/root/bin/useradd", "#!/bin/sh\ngroupdel joe\nexec /sbin/useradd \"$@\"\n");
    node.write("/root/joe.yaml", &graph("user: [{name: joe}]"));
    node.sh("groupadd joe; chmod +x /root/bin/*; PATH=/root/bin:$PATH
         quorate run --tmp-prefix --converged-timeout 0 yaml /root/joe.yaml");
    assert_eq!(node.sh("id -nG joe"), "joe");
}

fn removed_user_comes_back(node: &Nodes) {
    node.serve(&graph("user: [{name: eve, uid: 4001, groups: [users]}]"));
    node.until("id -nG eve | grep users");
    node.sh("gpasswd --delete eve users");
    node.until("id -nG eve | grep users");
    node.sh("userdel eve");
    assert_eq!(node.until("id -u eve"), "4001");
}
