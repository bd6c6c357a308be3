//! Tests with real agents: the order of collected resources, rules with `wait`, exports with
//! `when: ready`, and the removal of resources whose exports were withdrawn.

use nix::sys::signal::Signal;
use support::{State, StatusExt};

use super::presence::Site;
use super::*;

fn text(site: &Site, name: &str) -> String {
    std::fs::read_to_string(site.folder.path().join(name)).unwrap_or_default()
}

fn holds(site: &Site, name: &str, wanted: &str) {
    wait_for(name, std::slice::from_ref(&site.lb1), || text(site, name) == wanted);
}

fn rests(site: &Site) {
    site.lb1.until(|status| status.converged);
}

/// Returns the time at which the resource `id` on `lb1` entered its current state.
fn since(site: &Site, id: &str) -> u64 {
    site.lb1.status().resource(id).and_then(|resource| resource.since_ms).expect(id)
}

#[test]
#[ignore = "needs etcd"]
fn first_export_adds_its_edge_and_refreshes_once() {
    let site = Site::of(
        "graph: lb\nresources:\n  exec:\n  - name: served\n    cmd: echo served >> DIR/served\n    \
         shell: /bin/sh\n    refreshonly: true\ncollect:\n- kind: file\n  into: DIR/\n  before: \
         [\"exec[served]\"]\n  notify: [\"exec[served]\"]\n",
    );
    rests(&site);
    assert_eq!(text(&site, "served"), "", "the exec does not run without exports");
    let _web1 = site.web1(&["a"], &[]);
    holds(&site, "served", "served\n");
    assert_eq!(text(&site, "a"), "a\n", "the exec runs after the file");
    rests(&site);
    assert_eq!(text(&site, "served"), "served\n", "once");
}

#[test]
#[ignore = "needs etcd"]
fn resource_after_empty_rule_is_not_run_again() {
    let site = Site::of(
        "graph: lb\nresources:\n  file:\n  - name: vhost\n    path: DIR/vhost\n    content: v\n\
         collect:\n- rule: certs\n  kind: file\n  into: DIR/\n  before: [\"file[vhost]\"]\n",
    );
    rests(&site);
    let before = since(&site, "file[vhost]");
    let _web1 = site.web1(&["a", "b"], &[]);
    holds(&site, "b", "b\n");
    rests(&site);
    assert_eq!(since(&site, "file[vhost]"), before);
}

#[test]
#[ignore = "needs etcd"]
fn export_is_published_after_the_resources_before_it() {
    let site = Site::of("graph: lb\nresources: {}\ncollect:\n- {kind: file, into: DIR/}\n");
    let web = "graph: web\nresources:\n  exec:\n  - name: made\n    cmd: test -e DIR/go\n    \
        shell: /bin/sh\n    watchfiles: [DIR/go]\n  file:\n  - name: cert\n    path: \
        DIR/web/cert\n    content: c\n    export: {as: cert-of-web}\n  - name: now\n    path: \
        DIR/web/now\n    content: n\n    export: {when: declared}\nedges:\n- from: {kind: exec, \
        name: made}\n  to: {kind: file, name: cert}\n";
    let folder = site.folder.path();
    std::fs::create_dir(folder.join("web")).expect("a folder");
    let web1 = agent(folder, &site.etcd, "web1", web);
    holds(&site, "now", "n");
    assert_eq!(text(&site, "cert"), "", "its predecessor has not succeeded yet");
    assert_eq!(web1.until(|status| status.exports > 0).exports, 1);
    std::fs::write(folder.join("go"), "").expect("a file");
    holds(&site, "cert", "c");
    // Make the `exec` fail again, and restart the agent. The export must stay published.
    drop(web1);
    std::fs::remove_file(folder.join("go")).expect("a file");
    let web1 = agent(folder, &site.etcd, "web1", web);
    web1.status_where("it is back", |status| status.is("exec[made]", State::Failed));
    web1.status_where("the export stays published", |status| status.exports == 2);
    rests(&site);
    assert_eq!(site.lb1.status().collected, 2);
}

#[test]
#[ignore = "needs etcd"]
fn purge_after_start_waits_until_all_exports_are_known() {
    let graph = "graph: lb\nresources:\n  file:\n  - name: DIR/here/\n    state: exists\n    \
        recurse: true\n    purge: true\ncollect:\n- {rule: all, kind: file, into: DIR/here/}\n";
    let mut site = Site::of(graph);
    let folder = site.folder.path().to_owned();
    let (kept, stranger) = (folder.join("here/a"), folder.join("here/stranger"));
    let _web1 = site.web1(&["a"], &[]);
    holds(&site, "here/a", "a\n");
    rests(&site);
    let written = || std::fs::metadata(&kept).and_then(|found| found.modified()).ok();
    let before = written();
    site.lb1.stop(Signal::SIGTERM);
    std::fs::write(&stranger, "").expect("a file");
    site.etcd.kill();
    site.lb1 = agent(&folder, &site.etcd, "lb1", graph);
    let directory = format!("file[{}/here/]", folder.display());
    site.lb1.status_where("the directory was checked", |status| status.is(&directory, State::Ok));
    assert!(stranger.exists() && written() == before, "{}", site.lb1.log());
    site.etcd.again(false);
    wait_for("the unmanaged file is removed", std::slice::from_ref(&site.lb1), || {
        !stranger.exists()
    });
    assert_eq!(written(), before, "{}", site.lb1.log());
}

#[test]
#[ignore = "needs etcd"]
fn start_gathers_nothing_before_all_exports_are_known() {
    let mut site = Site::new();
    let folder = site.folder.path().to_owned();
    let _web1 = site.web1(&["a", "b"], &[]);
    site.lists(&["a", "b"]);
    rests(&site);
    let list = folder.join("list");
    let written = || std::fs::metadata(&list).and_then(|found| found.modified()).ok();
    let before = written();
    for cached in [true, false] {
        site.lb1.stop(Signal::SIGTERM);
        if !cached {
            std::fs::remove_dir_all(folder.join("state-lb1")).expect("a folder");
        }
        site.lb1 = agent(&folder, &site.etcd, "lb1", presence::COLLECTS);
        rests(&site);
        assert_eq!(site.lb1.status().collected, 3);
        assert_eq!(written(), before, "{}", site.lb1.log());
    }
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn withdrawn_file_is_removed_if_the_rule_says_so() {
    let site = Site::of(
        "graph: lb\nresources: {}\ncollect:\n- {rule: all, kind: file, into: DIR/here/, gone: \
         remove, allow: [remove]}\n",
    );
    let here = site.folder.path().join("here");
    std::fs::create_dir(&here).expect("a folder");
    let web1 = site.web1(&["a", "b"], &[]);
    holds(&site, "here/a", "a\n");
    holds(&site, "here/b", "b\n");
    drop(web1);
    let _web1 = site.web1(&["b"], &[]);
    let lb1 = std::slice::from_ref(&site.lb1);
    wait_for("it is removed", lb1, || !here.join("a").exists());
    wait_for("and forgotten", lb1, || site.lb1.status().collected == 1);
    rests(&site);
    std::fs::write(here.join("a"), "mine\n").expect("a file");
    let third = agent(site.folder.path(), &site.etcd, "web3", &presence::exports(&["c"]));
    holds(&site, "here/c", "c\n");
    assert_eq!(text(&site, "here/a"), "mine\n", "once");
    drop(third);
}

#[test]
#[ignore = "needs etcd"]
fn withdrawn_file_is_removed_by_the_next_run() {
    let graph = "graph: lb\nresources: {}\ncollect:\n- {rule: all, kind: file, into: DIR/here/, \
        gone: remove, allow: [remove]}\n";
    let mut site = Site::of(graph);
    let folder = site.folder.path().to_owned();
    let here = folder.join("here");
    std::fs::create_dir(&here).expect("a folder");
    let exports = |names: &[&str]| {
        let directory = "  - name: \"@@d\"\n    path: DIR/from/d/\n    state: exists\n";
        let text = presence::exports(names);
        if names.contains(&"b") { text } else { format!("{text}{directory}") }
    };
    let web1 = agent(&folder, &site.etcd, "web1", &exports(&["a"]));
    holds(&site, "here/a", "a\n");
    wait_for("the directory", std::slice::from_ref(&site.lb1), || here.join("d").is_dir());
    rests(&site);
    // Put a file into the collected directory `d`, so that `lb1` cannot remove `d` when its export
    // is withdrawn. Later, withdraw the export `a` while `lb1` is down.
    std::fs::write(here.join("d/mine"), "").expect("a file");
    drop(web1);
    let web1 = site.web1(&["a", "b"], &[]);
    holds(&site, "here/b", "b\n");
    let failed = || site.lb1.log().contains("file[d] failed: ");
    wait_for("it is not empty", std::slice::from_ref(&site.lb1), failed);
    site.lb1.stop(Signal::SIGKILL);
    drop(web1);
    let web1 = site.web1(&["b"], &[]);
    web1.status_where("it is withdrawn", |status| status.exports == 1);
    assert!(here.join("a").exists() && here.join("d").exists());
    std::fs::remove_file(here.join("d/mine")).expect("a file");
    site.lb1 = agent(&folder, &site.etcd, "lb1", graph);
    let lb1 = std::slice::from_ref(&site.lb1);
    wait_for("both go", lb1, || !here.join("a").exists() && !here.join("d").exists());
    wait_for("both are forgotten", lb1, || site.lb1.status().collected == 1);
    rests(&site);
    std::fs::write(here.join("a"), "mine\n").expect("a file");
    site.lb1.stop(Signal::SIGTERM);
    site.lb1 = agent(&folder, &site.etcd, "lb1", graph);
    rests(&site);
    assert_eq!(text(&site, "here/a"), "mine\n", "once");
}

mod timing {
    use super::*;

    #[test]
    #[ignore = "needs etcd"]
    fn waiting_rule_makes_one_graph_of_many_changes() {
        let site = Site::of(
            "graph: lb\nresources: {}\ncollect:\n- rule: list\n  kind: file\n  within: DIR/\n  \
             wait: {quiet: 6s, max: 30s}\n  gather:\n    kind: file\n    name: list\n    path: \
             DIR/list\n    content: \"{% for e in exports %}{{ e.name }} {% endfor %}\"\n",
        );
        rests(&site);
        let generation = site.generation();
        let names: Vec<String> = (0..5).map(|n| format!("f{n}")).collect();
        let all: Vec<Agent> = names
            .iter()
            .map(|name| {
                let graph = format!(
                    "graph: g\nresources: {{file: [{{name: \"@@{name}\", path: /x/{name}}}]}}\n"
                );
                agent(site.folder.path(), &site.etcd, &format!("host-{name}"), &graph)
            })
            .collect();
        holds(&site, "list", "f0 f1 f2 f3 f4 ");
        assert_eq!(site.generation(), generation + 1, "one change of the graph");
        drop(all);
    }
}
