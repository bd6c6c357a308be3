//! Reads the output of `apt-get` and `apt-cache`.

use std::collections::BTreeSet;

use crate::builtin::pkg::command::excerpt;
use crate::builtin::pkg::manager::{Failure, Simulation};

/// Reads lines such as `Inst nginx [1.0] (2.0 Debian:13 [amd64])` and `Remv nginx [1.0]`.
pub(super) fn simulation(output: &str) -> Simulation {
    let mut simulation = Simulation::default();
    for line in output.lines() {
        let mut words = line.split(' ');
        match (words.next(), words.next()) {
            (Some("Inst"), Some(name)) => {
                let version = words.find_map(|word| word.strip_prefix('(')).unwrap_or_default();
                simulation.installs.insert(name.to_owned(), version.to_owned());
            }
            (Some("Remv" | "Purg"), Some(name)) => simulation.removals.push(name.to_owned()),
            _ => {}
        }
    }
    simulation
}

/// Reads the versions of binary packages from `apt-cache madison`.
pub(super) fn versions(output: &str) -> Vec<String> {
    let binaries = output.lines().filter(|line| line.ends_with(" Packages"));
    let mut versions: Vec<String> =
        binaries.filter_map(|line| Some(line.split('|').nth(1)?.trim().to_owned())).collect();
    versions.dedup();
    versions
}

/// Reads the packages that provide `name` from `apt-cache showpkg`.
pub(super) fn providers(output: &str, name: &str) -> Vec<String> {
    let header = format!("Package: {name}");
    let section = output
        .lines()
        .skip_while(|line| *line != header)
        .skip_while(|line| !line.starts_with("Reverse Provides:"))
        .skip(1);
    let names = section.map_while(|line| line.split(' ').next().filter(|w| !w.ends_with(':')));
    let names: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
    names.into_iter().map(str::to_owned).collect()
}

/// Selects the lines that explain a failure to the user.
pub(super) fn complaint(output: &str) -> String {
    let is_unmet = |line: &&str| {
        line.starts_with(' ')
            && ["Depends: ", "Conflicts: ", "Breaks: "].iter().any(|word| line.contains(word))
    };
    let unmet: Vec<&str> = output.lines().filter(is_unmet).collect();
    let errors: Vec<&str> = output.lines().filter_map(error_in).collect();
    let last: Vec<&str> = output.lines().next_back().into_iter().collect();
    excerpt([unmet, errors, last].into_iter().find(|lines| !lines.is_empty()).unwrap_or_default())
}

/// An update succeeds although a source lacks a component (a warning) or an architecture (a note).
/// The second is normal on a host with several architectures, if the source has one of them.
pub(super) fn skipped_index(output: &str, has_other_index: bool) -> Option<String> {
    output.lines().find_map(|line| {
        let (level, text) = line.split_once(": ")?;
        let is_skipped = text.starts_with("Skipping acquire") && text.contains("Packages'");
        (is_skipped && (level == "W" || !has_other_index)).then(|| excerpt([text]))
    })
}

/// For a wrong key, apt's error only says "not signed". A warning names the key.
fn error_in(line: &str) -> Option<&str> {
    let starts = ["Missing key ", "Signing key ", "NO_PUBKEY ", "EXPKEYSIG "];
    let key = starts.iter().find_map(|word| line.find(word));
    match key {
        Some(start) if line.starts_with("W: ") => Some(&line[start..]),
        _ => line.strip_prefix("E: "),
    }
}

/// Reads the lines of `APT::Status-Fd`, such as `pmerror:nginx:40.0:the script failed`.
pub(super) fn failure(output: &str) -> Failure {
    let mut failure = Failure::from(complaint(output));
    failure.began = output.lines().any(|line| line.starts_with("pmstatus:"));
    for line in output.lines().filter_map(|line| line.strip_prefix("pmerror:")) {
        // The subject may end in an architecture. The percentage follows it.
        let mut parts = line.split(':');
        let subject = parts.next().unwrap_or_default().trim();
        let rest = parts.skip_while(|part| part.trim().parse::<f32>().is_err()).skip(1);
        let why = excerpt([rest.collect::<Vec<_>>().join(":").as_str()]);
        // A failure to unpack names the archive.
        let name = subject.rsplit('/').next().and_then(|file| file.split('_').next());
        let name = name.unwrap_or(subject);
        if failure.culprits.is_empty() {
            failure.reason = excerpt([format!("{name}: {why}").as_str()]);
        }
        failure.culprits.entry(name.to_owned()).or_insert(why);
    }
    failure
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn failure_names_the_packages_that_dpkg_blames() {
        let output = "pmstatus:dpkg-exec:0.0000:Running dpkg\n\
                      pmerror:/srv/clash_1.0_all.deb:20.0000:trying to overwrite '/a:b'\n\
                      pmerror:broken:amd64:60.0000:script returned error exit status 1\n\
                      E: Sub-process /usr/bin/dpkg returned an error code (1)\n";
        let failure = failure(output);
        assert!(failure.began);
        assert_eq!(failure.reason, "clash: trying to overwrite '/a:b'");
        assert_eq!(failure.culprits["broken"], "script returned error exit status 1");
    }

    #[test]
    fn complaint_prefers_unmet_dependencies() {
        let unmet = "Unmet:\n a : Depends: b but it is not installable\nE: Unable to correct.\n";
        assert_eq!(complaint(unmet), "a : Depends: b but it is not installable");
        assert_eq!(
            complaint("W: GPG error: NO_PUBKEY A6\nE: Unsigned\n"),
            "NO_PUBKEY A6 / Unsigned"
        );
        assert_eq!(complaint("Reading\nE: First\nE: Second.\n"), "First / Second");
        assert_eq!(complaint(""), "it gave no reason");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn other_output_hides_no_removal_and_breaks_no_message(
            noise in "((pmerror:|E: |Inst |Package: )?[ -~\\x1b\\r]{0,20}\n){0,6}",
        ) {
            let output = format!("{noise}Remv a [1]\nInst b [1] (2 x [all])\n");
            let simulation = simulation(&output);
            prop_assert!(simulation.removals.contains(&"a".to_owned()));
            prop_assert_eq!(&simulation.installs["b"], "2");
            prop_assert!(!failure(&output).reason.contains(char::is_control));
        }
    }
}
