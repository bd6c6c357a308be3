//! Tests the kind `pkg` with apt and dnf. Each test builds the small packages that it needs.

use crate::debian::support::{Nodes, Output};

/// `deb NAME VERSION [FIELD...]` publishes a package with the files in `/tmp/deb/NAME`.
const DEB: &str = r#"#!/bin/sh -e
name=$1 version=$2; shift 2
mkdir -p /tmp/deb/$name/DEBIAN; cd /tmp/deb
printf '%s\n' "Package: $name" "Version: $version" 'Architecture: all' 'Maintainer: a <a@b>' \
    'Description: test' "$@" >$name/DEBIAN/control
find $name/DEBIAN -name 'p*' -exec chmod +x {} +
dpkg-deb -Znone --build $name >/dev/null; repo-add $name.deb
"#;

/// A `postinst` that waits until the test writes to `/tmp/gate`, if that exists.
const GATE: &str = "touch /tmp/at-gate; [ ! -p /tmp/gate ] || cat /tmp/gate";
const CLOSE_GATE: &str = "rm -f /tmp/gate /tmp/at-gate; mkfifo /tmp/gate";

fn node() -> Nodes {
    let node = Nodes::one();
    node.write("/usr/local/bin/deb", DEB);
    node.sh("chmod +x /usr/local/bin/deb");
    node
}

fn script(node: &Nodes, package: &str, name: &str, body: &str) {
    node.write(&format!("/tmp/deb/{package}/DEBIAN/{name}"), &format!("#!/bin/sh -e\n{body}\n"));
}

/// Each item is a name, which more fields may follow.
fn graph(packages: &[&str]) -> String {
    let items: Vec<String> = packages.iter().map(|item| format!("{{name: {item}}}")).collect();
    format!("graph: site\nresources:\n  pkg: [{}]\n", items.join(", "))
}

/// The sorted log lines about packages, each from the name of the resource on.
fn results(run: &Output) -> Vec<&str> {
    let logged =
        run.output.lines().filter(|line| line.contains(" INFO ") || line.contains("ERROR "));
    let mut lines: Vec<&str> = logged.filter_map(|line| line.get(line.find("pkg[")?..)).collect();
    lines.sort_unstable();
    lines
}

/// Runs a graph once, and compares all results. A result may continue after the expected text.
#[track_caller]
fn expect_with(node: &Nodes, flags: &str, packages: &[&str], expected: &[&str]) {
    let run = node.run_once(flags, &graph(packages));
    let results = results(&run);
    let all_match = results.iter().zip(expected).all(|(line, start)| line.starts_with(start));
    assert!(all_match && results.len() == expected.len(), "{expected:#?}\n{}", run.output);
    if flags.is_empty() {
        let fails = expected.iter().any(|line| line.contains("] failed: "));
        assert_eq!(run.status != 0, fails, "{}", run.output);
    }
}

#[track_caller]
fn expect(node: &Nodes, packages: &[&str], expected: &[&str]) {
    expect_with(node, "", packages, expected);
}

/// The abbreviated status and the version, such as `ii 1.0`.
fn state(node: &Nodes, package: &str) -> String {
    let query = "dpkg-query --show --showformat '${db:Status-Abbrev}${Version}'";
    node.sh(&format!("{query} {package} 2>/dev/null || true"))
}

#[test]
#[ignore = "needs a container engine"]
fn engine_single_runs_change_only_declared_packages() {
    let node = node();
    nothing_asks_a_question(&node);
    edited_configuration_stays(&node);
    undeclared_removal_is_rejected(&node);
    holds_are_respected(&node);
    pattern_and_provider_start_no_process(&node);
    dry_run_changes_nothing(&node);
    stale_lists_are_updated(&node);
    bad_packages_do_not_block_the_batch(&node);
    missing_root_or_apt_fails_only_pkg(&node);
}

fn nothing_asks_a_question(node: &Nodes) {
    let asks = r#"[ "$NEEDRESTART_MODE" = l ]
        if [ -z "$DEBIAN_HAS_FRONTEND" ] && read -r answer || (: </dev/tty); then exit 1; fi
        . /usr/share/debconf/confmodule
        db_input critical asks/name || [ $? = 30 ]; db_go; db_get asks/name; echo $RET >/tmp/name"#;
    script(node, "asks", "postinst", asks);
    let question = "Template: asks/name\nType: string\nDefault: nobody\nDescription: Name?\n";
    node.write("/tmp/deb/asks/DEBIAN/templates", question);
    node.sh("deb asks 1");
    expect(node, &["asks"], &["pkg[asks]: version 1 installed"]);
    assert_eq!(node.sh("cat /tmp/name"), "nobody");
}

fn edited_configuration_stays(node: &Nodes) {
    node.sh("mkdir -p /tmp/deb/conf/DEBIAN /tmp/deb/conf/etc; cd /tmp/deb/conf
        echo /etc/conf >DEBIAN/conffiles; echo first >etc/conf; deb conf 1");
    expect(node, &["conf"], &["pkg[conf]: version 1 installed"]);
    node.sh("echo edited >/etc/conf; echo second >/tmp/deb/conf/etc/conf
        deb conf 2; apt-get -qq update");
    expect(node, &["conf, state: newest"], &["pkg[conf]: version 2 installed"]);
    assert_eq!(node.sh("cat /etc/conf /etc/conf.dpkg-dist"), "edited\nsecond");
    expect(node, &["conf, state: newest"], &[]);
    let refusal = "pkg[conf] failed: installing conf would downgrade conf; declare conf with \
                   `allowdowngrade: true` to allow this";
    expect(node, &["conf, state: 1"], &[refusal]);
    expect(node, &["conf, state: 1*, allowdowngrade: true"], &["pkg[conf]: version 1 installed"]);
}

fn undeclared_removal_is_rejected(node: &Nodes) {
    node.sh("deb core 1; deb addon 1 'Depends: core'; deb rival 1 'Conflicts: addon'");
    expect(node, &["addon"], &["pkg[addon]: version 1 installed"]);
    let advice = "would remove addon; declare addon with `state: uninstalled` to allow this";
    let expected = [
        format!("pkg[core] failed: removing core {advice}"),
        format!("pkg[rival] failed: installing rival {advice}"),
    ];
    expect(node, &["rival", "core, state: uninstalled"], &[&expected[0], &expected[1]]);
    assert_eq!(state(node, "addon"), "ii 1");
    let expected = ["pkg[addon]: uninstalled", "pkg[rival]: version 1 installed"];
    expect(node, &["rival", "addon, state: uninstalled"], &expected);
}

fn holds_are_respected(node: &Nodes) {
    node.sh("deb held 1; deb held 2");
    expect(node, &["held, state: 1, hold: true"], &["pkg[held]: version 1 installed, hold set"]);
    expect(node, &["held, state: 1"], &[]);
    let refusal = "pkg[held] failed: installing held would change held, which is on hold; ";
    expect(node, &["held, state: 2"], &[refusal]);
    expect(node, &["held, state: 2, hold: true"], &["pkg[held]: version 2 installed"]);
    assert_eq!(state(node, "held"), "hi 2");
    expect(node, &["held, hold: false"], &["pkg[held]: hold removed"]);
    assert_eq!(state(node, "held"), "ii 2");
}

fn pattern_and_provider_start_no_process(node: &Nodes) {
    node.sh("cd /usr/bin; chmod -x apt-get apt-cache apt-mark dpkg dpkg-query");
    expect(node, &["awk", "held, state: 2*", "addon, state: uninstalled"], &[]);
    node.sh("cd /usr/bin; chmod +x apt-get apt-cache apt-mark dpkg dpkg-query");
}

fn dry_run_changes_nothing(node: &Nodes) {
    node.sh("deb unlisted 1; touch /etc/apt/sources.list");
    let files = "find /var/lib/apt /var/lib/dpkg -printf '%p %T@\\n' | sort | sha256sum";
    let before = node.sh(files);
    let expected = [
        "pkg[conf]: would change: version 2 installed",
        "pkg[core]: would change: automatic mark removed, hold set",
        "pkg[rival]: would change: uninstalled",
        "pkg[unlisted]: cannot be applied yet: no package source has unlisted; ",
    ];
    let packages =
        ["core, hold: true", "conf, state: newest", "rival, state: uninstalled", "unlisted"];
    expect_with(node, "--noop", &packages, &expected);
    assert_eq!(node.sh(files), before);
    expect(node, &["core"], &["pkg[core]: automatic mark removed"]);
    assert_eq!(node.sh("apt-mark showmanual core"), "core");
}

fn stale_lists_are_updated(node: &Nodes) {
    node.sh("deb fresh 1; deb moved 1; apt-get -qq update
        deb fresh 2; touch /etc/apt/sources.list");
    expect(node, &["fresh"], &["pkg[fresh]: version 2 installed"]);
    node.sh("rm /srv/repo/moved_1_* /srv/repo/index/moved_1_*; deb moved 2");
    expect(node, &["moved"], &["pkg[moved]: version 2 installed"]);
}

fn bad_packages_do_not_block_the_batch(node: &Nodes) {
    script(node, "broken", "postinst", "exit 1");
    script(node, "early", "preinst", "exit 1");
    node.sh("deb broken 1; deb early 1; deb good 1; deb g++ 1; deb needy 1 'Depends: nothing'
        deb mta1 1 'Provides: mta'; deb mta2 1 'Provides: mta'");
    let expected = [
        "pkg[broken] failed: installing broken failed: installed broken package post-installation",
        "pkg[conf] failed: no package source has version 3 of conf; add a source, or choose from \
         2, 1",
        "pkg[early] failed: installing early failed: new early package pre-installation script",
        "pkg[g++]: version 1 installed",
        "pkg[go.d] failed: no package source has go.d; check the name or add a source",
        "pkg[good]: version 1 installed",
        "pkg[mta] failed: several packages provide mta; declare one of them instead: mta1, mta2",
        "pkg[needy] failed: installing needy is not possible: needy : Depends: nothing but",
    ];
    let packages = ["broken", "conf, state: 3", "early", "g++", "go.d", "good", "mta", "needy"];
    expect(node, &packages, &expected);
    // apt now fails each time, because it tries the broken package again.
    expect(node, &["unlisted"], &["pkg[unlisted]: version 1 installed"]);
}

fn missing_root_or_apt_fails_only_pkg(node: &Nodes) {
    let graph = graph(&["curl", "good"]) + "  file: [{name: /tmp/other, content: x}]\n";
    node.write("/tmp/site.yaml", &graph);
    let run = node.try_sh(
        "setpriv --reuid nobody --regid nogroup --clear-groups \
         quorate run --prefix /tmp/nobody --converged-timeout 0 yaml /tmp/site.yaml",
    );
    let [line] = results(&run)[..] else { panic!("{}", run.output) };
    assert!(line.starts_with("pkg[curl] failed: ") && line.contains("root"), "{line}");

    node.sh("rm /tmp/other /usr/bin/apt-get");
    let run = node.run_once("", &graph);
    let sentence = "pkg[curl] failed: this host has neither apt nor dnf; ";
    assert!(run.output.contains(sentence), "{}", run.output);
    assert_eq!(node.sh("cat /tmp/other"), "x");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_running_agent_keeps_packages_installed() {
    let node = node();
    script(&node, "gate", "postinst", GATE);
    node.sh("deb gate 1; deb first 1; deb second 1; apt-get -qq update");
    lock_holder_is_named_and_awaited(&node);
    removed_package_returns(&node);
    stop_of_the_agent_does_not_interrupt_dpkg(&node);
    interrupted_dpkg_is_repaired(&node);
    failed_packages_do_not_trigger_each_other(&node);
    agent_upgrades_itself(&node);
}

fn await_log(node: &Nodes, text: &str) {
    node.until(&format!("journalctl --unit quorate --output cat | grep -F '{text}'"));
}

/// Starts an installation by another program, which stops in the `postinst` of `gate`.
fn start_other_installation(node: &Nodes) {
    node.sh(CLOSE_GATE);
    node.sh("systemd-run --collect --unit other apt-get --yes --reinstall install gate");
    node.until("test -e /tmp/at-gate");
}

fn lock_holder_is_named_and_awaited(node: &Nodes) {
    start_other_installation(node);
    let holder = node.sh("pgrep --exact apt-get");
    node.serve(&graph(&["first", "second"]));
    let note = format!("waiting for apt-get (process {holder}), which has locked /var/lib/dpkg/");
    node.until(&format!("quorate status --wide | grep -F '{note}'"));
    node.sh("echo >/tmp/gate");
    await_log(node, "pkg[second]: version 1 installed");
    node.sh("grep '^Commandline: .* first second$' /var/log/apt/history.log");
}

fn removed_package_returns(node: &Nodes) {
    node.sh("dpkg --remove first gate");
    node.until("dpkg --status first | grep 'ok installed'");
}

fn stop_of_the_agent_does_not_interrupt_dpkg(node: &Nodes) {
    node.sh(CLOSE_GATE);
    node.serve(&graph(&["gate"]));
    node.until("test -e /tmp/at-gate");
    node.sh("systemctl kill --signal KILL quorate; systemctl stop quorate; echo >/tmp/gate");
    node.until("! pgrep --exact apt-get");
    assert_eq!(state(node, "gate"), "ii 1");
}

fn interrupted_dpkg_is_repaired(node: &Nodes) {
    node.sh("dpkg --remove first");
    start_other_installation(node);
    node.sh("systemctl kill --signal KILL other; rm /tmp/gate");
    node.until("! pgrep --exact 'dpkg|apt-get'");
    node.sh("apt-get --yes install first 2>&1 | grep 'dpkg was interrupted'");
    expect(node, &["first"], &["pkg[first]: version 1 installed"]);
    assert_eq!(state(node, "gate"), "ii 1");
}

/// The run would never end if the events of one failure started the other resource again.
fn failed_packages_do_not_trigger_each_other(node: &Nodes) {
    for name in ["left", "right"] {
        script(node, name, "preinst", &format!("echo {name} >>/tmp/attempts; exit 1"));
    }
    node.sh("deb left 1; deb right 1; apt-get -qq update");
    let packages = ["left, meta: {autogroup: false}", "right, meta: {autogroup: false}"];
    expect(node, &packages, &["pkg[left] failed: ", "pkg[right] failed: "]);
    assert_eq!(node.sh("sort /tmp/attempts"), "left\nright");
}

fn agent_upgrades_itself(node: &Nodes) {
    node.write("/tmp/deb/quorate/DEBIAN/postinst", include_str!("../../../packaging/deb/postinst"));
    node.write("/tmp/deb/quorate/DEBIAN/prerm", include_str!("../../../packaging/deb/prerm"));
    node.write("/etc/quorate/site.yaml", &graph(&[]));
    node.sh("deb quorate 1; dpkg --install /tmp/deb/quorate.deb; deb quorate 2");
    let process = "systemctl show --value --property MainPID quorate";
    let old = node.sh(&format!("systemctl is-active --quiet quorate; {process}"));
    node.serve(&graph(&["quorate, state: 2"]));
    node.until(&format!("[ $({process}) != {old} ]; systemctl is-active quorate"));
    await_log(node, "pkg[quorate]: version 2 installed");
    assert_eq!(state(node, "quorate"), "ii 2");

    // `serve` could start the service again after the removal has stopped it.
    node.write("/etc/quorate/site.yaml", &graph(&["quorate, state: uninstalled"]));
    await_log(node, "pkg[quorate]: uninstalled");
    node.until(&format!("[ $({process}) = 0 ]"));
}

#[test]
#[ignore = "needs a container engine"]
fn engine_package_does_not_start_a_managed_service() {
    let node = Nodes::one();
    let graph = graph(&["nginx", "haproxy"]) + "  svc: [{name: nginx, state: stopped}]\n";
    let run = node.run_once("", &graph);
    assert_eq!(run.status, 0, "{}", run.output);
    node.sh("systemctl is-active haproxy; test ! -e /usr/sbin/policy-rc.d; journalctl --sync");
    assert_eq!(node.sh("journalctl --quiet --unit nginx"), "");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_dnf_installs_upgrades_and_removes() {
    let node = Nodes::with_packages(&["dnf", "rpm", "createrepo-c"]);
    node.sh(r#"apt-get --yes -o Dpkg::Options::=--force-unsafe-io install dnf rpm createrepo-c
        rm /usr/bin/apt-get
        build() {
            printf '%s\n' "Name: $1" "Version: $2" 'Release: 1' 'Summary: test' 'License: MIT' \
                'BuildArch: noarch' "$3" %description test %files >/tmp/spec
            rpmbuild --quiet -bb --define '_rpmdir /srv/rpm' /tmp/spec
        }
        build core 1.0; build core 2.0; build addon 1.0 'Provides: feature'
        build rival 1.0 'Conflicts: addon'; build heir 1.0 'Obsoletes: core < 9'
        mv /srv/rpm/noarch/heir* /tmp; createrepo_c --quiet /srv/rpm"#);
    node.write("/etc/yum.repos.d/test.repo", "[test]\nname=test\nbaseurl=file:///srv/rpm\n");
    let untrusted = "pkg[addon] failed: installing addon is not possible: a repository has `gpg";
    expect(&node, &["addon"], &[untrusted]);
    expect(&node, &["addon, allowuntrusted: true"], &["pkg[addon]: version 1.0-1 installed"]);
    node.sh("echo gpgcheck=0 >>/etc/yum.repos.d/test.repo");

    let expected = [
        "pkg[core]: version 1.0-1 installed",
        "pkg[rival] failed: installing rival would remove addon; ",
        "pkg[typo] failed: no package source has typo; ",
    ];
    expect(&node, &["core, state: 1.0", "feature", "rival", "typo"], &expected);
    let packages = ["addon, state: uninstalled", "core, state: newest", "rival"];
    let expected = [
        "pkg[addon]: would change: uninstalled",
        "pkg[core]: would change: version 2.0-1 installed",
        "pkg[rival]: would change: version 1.0-1 installed",
    ];
    expect_with(&node, "--noop", &packages, &expected);
    let done = expected.map(|line| line.replace("would change: ", ""));
    expect(&node, &packages, &done.each_ref().map(String::as_str));
    expect(&node, &packages, &[]);
    expect(&node, &["core, state: 1.*"], &["pkg[core] failed: installing core would downgrade "]);

    node.sh("mv /tmp/heir* /srv/rpm; createrepo_c --quiet /srv/rpm");
    expect(&node, &["heir"], &["pkg[heir] failed: installing heir would remove core; "]);
    node.serve(&graph(&["rival"]));
    node.sh("rpm --erase rival");
    await_log(&node, "pkg[rival]: version 1.0-1 installed");
}
