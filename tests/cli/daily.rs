//! Tests the daily commands on the site in the current directory, without a cluster.

use std::process::Command;

use support::{PROGRAM, Said, Site};

const HEAD: &str = "language: 3\ngraph: g\ngone: remove\n";

fn site_with_motd() -> Site {
    let site = Site::new();
    std::fs::create_dir_all(site.path("site/roles")).expect("a directory");
    let resources = "resources: {file: [{name: DIR/motd, content: \"{{ me.host }}\"}]}\n";
    site.write("site/site.yaml", &format!("{HEAD}{resources}"));
    site
}

fn command(site: &Site, line: &str) -> Command {
    let mut command = PROGRAM.command();
    command.args(line.split(' ')).current_dir(site.path("site"));
    command.env("QUORATE_PREFIX", site.state()).env("QUORATE_HOSTNAME", "h1");
    command
}

fn run(site: &Site, line: &str) -> Said {
    Said::run(&mut command(site, line))
}

#[test]
fn apply_without_a_host_changes_nothing() {
    let site = site_with_motd();
    for line in ["apply", "apply .", "apply web1", "apply --local ssh://web1.invalid"] {
        run(&site, line).exits(2).says("--local");
    }
    assert_eq!(site.read("motd"), None);
}

#[test]
fn local_apply_previews_applies_and_undoes() {
    let site = site_with_motd();
    run(&site, "apply --local --dry-run --diff").exits(0).says("1 would change").says("+h1");
    assert!(site.read("motd").is_none() && !site.state().exists());

    run(&site, "apply --local").exits(0).says("1 changed");
    assert_eq!(site.read("motd").unwrap(), "h1");
    assert_eq!(run(&site, "apply --local --json").exits(0).json()["hosts"][0]["changed"], false);

    site.write("site/site.yaml", &format!("{HEAD}resources: {{noop: [{{name: a}}]}}\n"));
    run(&site, "apply --local").exits(0);
    assert_eq!(site.read("motd"), None);
}

#[test]
fn commands_outside_a_site_name_the_nearest_one() {
    let site = site_with_motd();
    for line in ["check", "plan", "apply --local", "deploy"] {
        let said = Said::run(command(&site, line).current_dir(site.path("site/roles")));
        said.exits(2).says(&site.fill("change to the site in DIR/site,"));
    }
}

#[test]
fn each_spelling_of_a_dry_run_changes_nothing() {
    let site = site_with_motd();
    let line = "run --converged-timeout 0s yaml site.yaml";
    for (flag, variable) in [("--dry-run", "QUORATE_DRY_RUN"), ("--noop", "QUORATE_NOOP")] {
        let typed = Said::run(command(&site, line).arg(flag));
        for said in [typed, Said::run(command(&site, line).env(variable, "1"))] {
            let log = said.exits(0).says("would change: created").all();
            assert!(!log.contains("WARN"), "{log}");
        }
    }
    assert_eq!(site.read("motd"), None);
}

#[test]
#[ignore = "needs script"]
fn only_a_terminal_without_no_color_gets_colour() {
    if Command::new("script").arg("--version").output().is_err() {
        return support::skip("some tests need the program script");
    }
    let site = site_with_motd();
    let at_terminal = |no_color: Option<&str>| {
        let line = "\"$PROGRAM\" apply --local --prefix state site";
        let mut script = Command::new("script");
        script.args(["-qec", line, "/dev/null"]).env("PROGRAM", PROGRAM).current_dir(site.folder());
        script.env("TERM", "xterm");
        script.env_remove("NO_COLOR").envs(no_color.map(|value| ("NO_COLOR", value)));
        Said::run(script.env("QUORATE_HOSTNAME", "h1")).exits(0).out
    };
    assert!(at_terminal(None).contains("\x1b[32mh1 "));
    assert!(!at_terminal(Some("1")).contains('\x1b'));
    assert!(!run(&site, "apply --local").all().contains('\x1b'));
}

#[test]
fn host_in_the_place_of_the_site_is_pointed_to_on() {
    for command in ["deploy", "plan"] {
        support::quorate(&[command, "--on", "web1", "web2"]).exits(1).says("--on web1,web2");
    }
}
