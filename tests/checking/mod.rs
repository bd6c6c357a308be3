//! Tests what `quorate check` says about the ordinary mistakes in a site.
//!
//! In a table, `=== NAME` starts a site. The next line is `ok`, or the severity and a part of the
//! first finding. The rest is `site.yaml` without its first two lines, and `--- PATH` starts
//! another file.

use std::fs;
use std::path::{Path, PathBuf};

use support::{PROGRAM, Said, Site};

fn site(text: &str) -> Site {
    let site = Site::new();
    let start =
        if text.starts_with("--- ") { "" } else { "--- site.yaml\nlanguage: 3\ngraph: g\n" };
    for file in format!("{start}{text}").split("--- ").skip(1) {
        let (path, content) = file.split_once('\n').expect("a path and a text");
        fs::create_dir_all(site.path(path).parent().expect("a folder")).expect("a folder");
        site.write(path, content);
    }
    site
}

fn check(site: &Site, folder: &str, words: &[&str]) -> Said {
    Said::run(PROGRAM.command().current_dir(site.path(folder)).arg("check").args(words))
}

fn assert_table(table: &str) {
    let mut wrong = String::new();
    for row in table.split("=== ").skip(1) {
        let (name, rest) = row.split_once('\n').expect("a name");
        let (wanted, text) = rest.split_once('\n').expect("a result");
        let said = check(&site(text), ".", &["."]);

        // The quoted lines of the site must not count as a hint.
        let is_quote = |line: &&str| {
            line.trim_start_matches(|c: char| c == ' ' || c.is_ascii_digit()).starts_with('|')
        };
        let report: String = said.err.lines().filter(|line| !is_quote(line)).collect();
        let is_right = match wanted.split_once(": ") {
            Some((severity, part)) => report.starts_with(severity) && report.contains(part),
            None => report.is_empty(),
        };
        if is_right {
            said.exits(wanted.starts_with("error").into());
        } else {
            wrong += &format!("{name}: expected {wanted}\n{}\n", said.err);
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn each_ordinary_mistake_gets_its_fix() {
    assert_table(include_str!("mistakes.txt"));
}

#[test]
fn site_is_expanded_for_its_groups_and_selectors() {
    assert_table(include_str!("hosts.txt"));
}

#[test]
fn role_is_checked_with_its_site() {
    let role = "params: {a: 1}\nresources: {value: [{name: v, any: '{{ a }}{{ b }}'}]}";
    let site = site(&format!("vars: {{b: 2}}\nroles: [web]\n--- roles/web/role.yaml\n{role}"));
    for (folder, words) in [
        (".", &[][..]),
        (".", &["roles/web/role.yaml"]),
        (".", &["roles/web"]),
        ("roles/web", &["."]),
    ] {
        assert_eq!(check(&site, folder, words).exits(0).err, "");
    }

    site.write("roles/web/role.yaml", "tasks: []");
    check(&site, "roles/web", &["role.yaml"]).exits(1).says("did you mean `resources`?");
    fs::remove_file(site.path("site.yaml")).unwrap();
    check(&site, "roles/web", &["role.yaml"]).exits(1).says("a role without a site");
}

#[test]
fn example_in_the_packaged_file_takes_the_keys_of_sites() {
    let text = include_str!("../../packaging/site.yaml");
    let (start, example) = text.split_once("graph: site").unwrap();
    let example = example.replace("\n#", "\n");
    let site = site(&format!("--- site.yaml\n{start}graph: site{example}    if: true\n"));
    assert_eq!(check(&site, ".", &[]).exits(0).err, "");
}

/// The sites below a folder of the repository.
fn sites_below(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            sites_below(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "yaml")
            && quorate_site::expand::is_site(&fs::read_to_string(&path).expect("a text"))
        {
            found.push(path);
        }
    }
}

#[test]
fn no_example_or_recipe_has_a_rule_without_exports() {
    const WARNING: &str = "selects none of the site's exports";
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut sites = Vec::new();
    for folder in ["examples", "book/src/edits", "src/cli/new"] {
        sites_below(&root.join(folder), &mut sites);
    }
    assert!(sites.iter().any(|path| path.ends_with("everyday/site/site.yaml")), "{sites:?}");

    // Real hosts leave less in doubt than invented ones.
    let copy = Site::new();
    let facts = serde_json::json!({"ip": "192.0.2.1", "os": "debian", "cpus": 2});
    let hosts = ["h1", "h2", "h3"].map(|host| serde_json::json!({"host": host, "facts": facts}));
    copy.write("hosts.json", &serde_json::json!({"v": 1, "hosts": hosts}).to_string());
    let check = |site: &Path, with_hosts: bool| {
        let mut command = PROGRAM.command();
        command.arg("check").arg(site);
        if with_hosts {
            command.arg("--hosts").arg(copy.path("hosts.json"));
        }
        Said::run(&mut command).err
    };
    for with_hosts in [false, true] {
        for site in &sites {
            let report = check(site, with_hosts);
            assert!(!report.contains(WARNING), "{}: {report}", site.display());
        }

        // The same check finds a typo in one of these sites.
        let text = fs::read_to_string(root.join("examples/first-rule/site/site.yaml")).unwrap();
        // A machine without a network has no address, and its export would then be in doubt.
        let text = text.replace("{{ me.facts.ip }}", "192.0.2.1");
        copy.write("site.yaml", &text.replace("{name: address}", "{name: adress}"));
        let report = check(&copy.path("site.yaml"), with_hosts);
        assert!(report.contains(WARNING), "{report}");
    }
}

#[test]
fn site_beyond_a_limit_fails_whatever_the_facts_are() {
    assert_table(include_str!("limits.txt"));
}

#[test]
fn directory_that_is_too_large_to_deploy_fails() {
    let site = site("resources: {noop: [{name: a}]}\n--- large\n");
    let large = fs::File::options().write(true).open(site.path("large")).expect("a file");
    large.set_len(1 << 40).expect("a sparse file");
    check(&site, ".", &["."]).exits(1).says("the limit for a deploy is 16 MiB");

    site.write(".quorateignore", "large\n");
    check(&site, ".", &["."]).exits(0);
}
