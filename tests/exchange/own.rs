//! Tests that a rule with `gather` waits for the exports of its own host, but not for ever.

use support::Site;

use super::*;

/// A site whose rule lists all values, and notifies a command that logs each version of the list.
fn site_with(resources: &str) -> String {
    format!(
        "language: 3\ngraph: g\nresources:\n{resources}  exec:\n  - {{name: reload, \
         shell: /bin/sh, \
         cmd: \"echo [$(cat DIR/list)] >>DIR/seen\", refreshonly: true}}\ncollect:\n- {{rule: all, \
         kind: value, notify: \"exec[reload]\", gather: {{kind: file, name: list, path: DIR/list, \
         content: \"{{% for e in exports %}}{{{{ e.fields.any }}}}{{% endfor %}}\"}}}}\n"
    )
}

/// Runs the site, and returns each version of the list.
fn versions(resources: &str, last: &str) -> String {
    let site = Site::new();
    site.write("site.yaml", &site.fill(&site_with(resources)));
    let agents = [site.agent(&["yaml", "DIR/site.yaml"])];
    let seen = || site.read("seen").unwrap_or_default();
    wait_for("the last list", &agents, || seen().ends_with(&format!("[{last}]\n")));
    seen()
}

const EXPORT: &str = "  value: [{name: key, any: \"{{ outputs.key }}\", export: true}]\n";

// tier: full
#[test]
fn first_list_has_the_hosts_own_export() {
    let output = "  output: [{name: key, cmd: \"sleep 0.5; echo mine\", shell: /bin/sh}]\n";
    assert_eq!(versions(&format!("{output}{EXPORT}"), "mine"), "[mine]\n");
}

// tier: full
#[test]
fn list_does_not_wait_for_an_export_that_has_failed() {
    let output = "  output: [{name: key, cmd: \"false\"}]\n";
    assert_eq!(versions(&format!("{output}{EXPORT}"), ""), "[]\n");
}

// tier: full
#[test]
fn list_does_not_wait_for_an_export_that_depends_on_it() {
    let output = "  output: [{name: key, shell: /bin/sh, after: \"exec[reload]\", cmd: \"until \
        test -s DIR/seen; do sleep 0.05; done; echo mine\"}]\n";
    assert_eq!(versions(&format!("{output}{EXPORT}"), "mine"), "[]\n[mine]\n");
}
