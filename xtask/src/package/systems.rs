//! Says on which systems a program runs. Its need for glibc decides that.

/// Releases, oldest first, with the version of their package of glibc: 31 stands for 2.31.
const RELEASES: [(&str, [(&str, u32); 3]); 3] = [
    ("Debian", [("11", 31), ("12", DEBIAN_12), ("13", 41)]),
    ("Ubuntu", [("20.04", 31), ("22.04", 35), ("24.04", 39)]),
    ("RHEL", [("8", 28), ("9", 34), ("10", 39)]),
];
const DEBIAN_12: u32 = 36;

/// Describes the systems for a program that needs this glibc.
pub(super) fn describe(glibc: Option<u32>) -> String {
    let Some(glibc) = glibc else { return "Linux; the program needs no glibc".to_owned() };
    let oldest = RELEASES.iter().filter_map(|(name, releases)| {
        let (release, _) = releases.iter().find(|(_, has)| *has >= glibc)?;
        Some(format!("{name} {release}"))
    });
    let oldest = oldest.collect::<Vec<_>>().join(", ");
    let mut text = format!("Linux with glibc 2.{glibc} or later");
    if !oldest.is_empty() {
        text += &format!(": {oldest} and their successors");
    }
    if glibc > DEBIAN_12 {
        text += "; for older servers, add --portable";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_fitting_release_of_each_distribution_is_named() {
        let hint = "; for older servers, add --portable";
        for (glibc, releases, hint) in [
            (34, ": Debian 12, Ubuntu 22.04, RHEL 9 and their successors", ""),
            (39, ": Debian 13, Ubuntu 24.04, RHEL 10 and their successors", hint),
            (42, "", hint),
        ] {
            let expected = format!("Linux with glibc 2.{glibc} or later{releases}{hint}");
            assert_eq!(describe(Some(glibc)), expected);
        }
    }
}
