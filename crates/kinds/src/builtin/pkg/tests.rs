//! Tables for the decisions of `pkg`. The tests with a real package manager run on a Debian node.

use super::database::{Database, Package, Status};
use super::goal::{Goal, Mark, State};
use super::manager::{Offer, Simulation};
use super::review::{Rejection, objection, unavailable};
use crate::kind::test_run::{build, mistakes};
use quorate_base::spec::Value;

fn goal(name: &str, state: &str) -> Goal {
    let state = State::parse(state).unwrap();
    Goal {
        name: name.into(),
        state,
        file: None,
        hold: None,
        allow_downgrade: false,
        allow_untrusted: false,
        companions: Vec::new(),
        parts: Default::default(),
        upgrades: Vec::new(),
    }
}

fn database() -> Database {
    let installed = |version: &str| Package {
        status: Status::Installed,
        version: version.to_owned(),
        ..Package::default()
    };
    let provides = vec![("awk".into(), String::new()), ("awk-api".into(), "2.1".into())];
    let packages = [
        ("nginx", installed("1.24.0-2")),
        ("mawk", Package { provides, automatic: true, ..installed("1:1.3") }),
        ("held", Package { held: true, ..installed("1.0") }),
        ("half", Package { status: Status::Unfinished, ..installed("1.0") }),
    ];
    let packages = packages.into_iter().map(|(name, package)| (name.to_owned(), package)).collect();
    Database { packages, architecture: "amd64".to_owned(), ..Database::default() }
}

#[test]
fn patterns_and_providers_meet_a_goal() {
    for (name, state, is_met) in [
        ("nginx", "installed", true),
        ("nginx", "1.24.*", true),
        ("nginx", "1.24.0-2", true),
        ("nginx", "1.24", false),
        ("nginx", "1.2.*", false),
        ("nginx", "uninstalled", false),
        ("nginx:amd64", "installed", true),
        ("nginx:i386", "installed", false),
        ("awk", "installed", true),
        ("awk", "1*", false),
        ("awk", "uninstalled", true),
        ("awk-api", "2.*", true),
        ("half", "installed", false),
        ("half", "uninstalled", false),
        ("missing", "newest", false),
    ] {
        assert_eq!(goal(name, state).is_met(&database()), is_met, "{name} {state}");
    }
}

#[test]
fn marks_change_only_as_declared() {
    for (name, hold, marks) in [
        ("held", None, &[][..]),
        ("held", Some(true), &[]),
        ("held", Some(false), &[Mark::Unhold]),
        ("mawk", Some(true), &[Mark::Manual, Mark::Hold]),
        ("awk", None, &[]),
    ] {
        assert_eq!(Goal { hold, ..goal(name, "installed") }.marks(&database()), marks, "{name}");
    }
}

#[test]
fn only_declared_effects_are_accepted() {
    let removal = Simulation { removals: vec!["nginx".into()], ..Simulation::default() };
    let upgrade =
        Simulation { installs: [("held".into(), "2".into())].into(), ..Default::default() };
    let downgrade = Simulation { downgrades: vec!["nginx".into()], ..Simulation::default() };
    for (simulation, permission, start) in [
        (removal, goal("nginx:amd64", "uninstalled"), "would remove nginx; declare nginx with"),
        (upgrade, Goal { hold: Some(true), ..goal("held", "2") }, "would change held, which is on"),
        (downgrade, Goal { allow_downgrade: true, ..goal("nginx", "1") }, "would downgrade nginx;"),
    ] {
        let other = Goal { name: "other".to_owned(), ..permission.clone() };
        let text = objection(&simulation, &[&other], &database()).unwrap();
        assert!(text.starts_with(start), "{text}");
        assert_eq!(objection(&simulation, &[&other, &permission], &database()), None);
    }
}

#[test]
fn unknown_version_lists_the_available_ones() {
    let offer = Offer { versions: vec!["1:2.0".into(), "1:1.0".into()], providers: Vec::new() };
    let text = "no package source has version 2.* of a; add a source, or choose from 1:2.0, 1:1.0";
    assert_eq!(unavailable(&goal("a", "2.*"), &offer), Some(Rejection::Unknown(text.to_owned())));
    assert_eq!(unavailable(&goal("a", "1:2.*"), &offer), None);
}

#[test]
fn texts_with_a_meaning_for_apt_are_rejected() {
    for name in ["g++", "libstdc++6", "python3.13", "libc6:i386", "NetworkManager", "7zip"] {
        assert!(build("pkg", name, &[]).is_ok(), "{name}");
    }
    for name in ["a-", "-y", "a b", "a\nb", "a=1", "a/sid", "a*", "?a", "a.deb", "a:", "a:b:c"] {
        assert_eq!(mistakes("pkg", name, &[]), ["-"], "{name}");
    }
    for state in ["latest", "absent", "*", "1.*.2", "1.0-", ">=1", "1 2"] {
        let fields = [("state", Value::Str(state.to_owned()))];
        assert_eq!(mistakes("pkg", "a", &fields), ["state"], "{state}");
    }
    let fields = [("state", Value::Str("uninstalled".to_owned())), ("hold", Value::Bool(true))];
    assert_eq!(mistakes("pkg", "a", &fields), ["hold"]);
}
