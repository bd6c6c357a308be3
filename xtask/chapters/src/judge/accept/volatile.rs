//! Masks the values that are equal in two runs of today, but can differ next week: dates, and the
//! versions of packages. A value that a command or a file of the document states is fixed.

use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::document::{Action, Chapter};
use crate::record::{BlockResult, InstalledPackage};

fn regex(text: &str) -> Regex {
    Regex::new(text).expect("a constant")
}

static DATE: LazyLock<Regex> = LazyLock::new(|| {
    let weekday = "(?:Mon|Tues?|Wed(?:nes)?|Thu(?:rs)?|Fri|Sat(?:ur)?|Sun)(?:day)?";
    let month = "(?:Jan(?:uary)?|Feb(?:ruary)?|Mar(?:ch)?|Apr(?:il)?|May|June?|July?|Aug(?:ust)?|\
                 Sep(?:tember)?|Oct(?:ober)?|Nov(?:ember)?|Dec(?:ember)?)";
    let forms = [
        r"\d{4}[-/][01]\d[-/][0-3]\d".to_owned(),
        r"\d\d/\d\d/\d\d(?:\d\d)?|\d\d[-.]\d\d[-.]20\d\d".to_owned(),
        format!(r"\d\d?[-/ ]{month}(?:[-/ ]\d{{4}}|[-/]\d\d)?"),
        format!(r"{month} +(?:\d{{4}}|\d\d?(?:,? \d{{4}})?)"),
    ];
    regex(&format!(r"\b(?:(?:{weekday},? +)?(?:{})|{weekday})\b", forms.join("|")))
});

/// A number with all that may belong to it: a version, an address, a time of day.
static NUMBER: LazyLock<Regex> = LazyLock::new(|| regex(r"\d(?:[[:alnum:].+~:-]*[[:alnum:]])?"));

/// Durations, sizes, speeds, and the IDs that an image or an address may keep for a while.
static INCIDENTAL: LazyLock<Regex> = LazyLock::new(|| {
    let forms = [
        r"(?:\d+m)?\d+\.\d+ ?(?:[mµn]?s|secs?|seconds)|\d+ ?[mµn]s|\d+ ?(?:s|min|seconds?) ago",
        r"[\d.]+ ?[kKMG]i?B(?:/s)?|[\d.]+[KMG]i?",
        r"(?:[0-9a-f]{2}:){5}[0-9a-f]{2}|[0-9a-f]{12,32}|SHA256:[\w+/]{43}",
    ];
    regex(&format!(r"\b(?:{})\b", forms.join("|")))
});

/// What a run knows about the values that can change.
#[derive(Default)]
pub(crate) struct Volatile<'s> {
    /// The commands and files of the document.
    stated: String,
    /// The day of the run, like `20260301`.
    today: String,
    packages: &'s [InstalledPackage],
    /// No reader sees a comment, so it can mask more.
    is_for_comment: bool,
}

impl<'s> Volatile<'s> {
    /// For the output that readers see.
    pub(crate) fn of(chapter: &Chapter, seen: &'s BlockResult) -> Volatile<'s> {
        let mut stated = Vec::new();
        for block in &chapter.blocks {
            match &block.action {
                Action::Console(console) => {
                    stated.extend(console.steps.iter().map(|step| step.command.as_str()));
                }
                Action::File(_) => stated.extend(block.frame.body.iter().map(String::as_str)),
                _ => {}
            }
        }
        Volatile {
            stated: stated.join("\n"),
            today: seen.date.as_deref().unwrap_or_default().replace('-', ""),
            packages: &seen.packages,
            is_for_comment: false,
        }
    }

    /// For a comment `expect`.
    pub(super) fn for_comment(self) -> Volatile<'s> {
        Volatile { is_for_comment: true, ..self }
    }

    /// The expected line with `[..]` for each such value.
    pub(super) fn masked(&self, line: &str) -> String {
        let mut masked = self.replace(&DATE, line, &|_| true);
        let is_volatile = |number: &str| self.is_time(number) || self.is_version(number, line);
        masked = self.replace(&NUMBER, &masked, &is_volatile);
        if self.is_for_comment {
            masked = self.replace(&INCIDENTAL, &masked, &|_| true);
        }
        while masked.contains("[..][..]") {
            masked = masked.replace("[..][..]", "[..]");
        }
        masked
    }

    fn replace(&self, values: &Regex, line: &str, is_volatile: &dyn Fn(&str) -> bool) -> String {
        let masked = values.replace_all(line, |found: &Captures<'_>| {
            let value = &found[0];
            let can_change = is_volatile(value) && !self.stated.contains(value);
            if can_change { "[..]".to_owned() } else { value.to_owned() }
        });
        masked.into_owned()
    }

    /// Whether a number is a time of day, this year, or has today's date in it.
    fn is_time(&self, number: &str) -> bool {
        static CLOCK: LazyLock<Regex> = LazyLock::new(|| regex(r"^[0-2]\d:[0-5]\d$"));
        if CLOCK.is_match(number) {
            return true;
        }
        let Some(year) = self.today.get(..4) else { return false };
        number == year || number.replace(['-', '.'], "").contains(&self.today)
    }

    fn is_version(&self, number: &str, line: &str) -> bool {
        static OF_DEBIAN: LazyLock<Regex> = LazyLock::new(|| {
            regex(r"[+~](?:deb\d|dfsg|bpo|b\d)|\dubuntu\d|^(?:\d+:)?\d+(?:\.\d+){1,2}-\d+$")
        });
        let upstream = leading_numbers(number);
        let dots = upstream.matches('.').count();
        if OF_DEBIAN.is_match(number) || (self.is_for_comment && dots == 2) {
            return true;
        }

        // A short number such as 1.1 has many meanings, so its line must say that it is a version.
        let line = line.to_lowercase();
        let is_named = |package: &InstalledPackage| {
            let stem = package.name.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
            line.contains("version") || (stem.len() > 2 && line.contains(stem))
        };
        self.packages.iter().any(|package| {
            let is_whole = package.version == number && number.contains('-');
            let is_upstream = dots > 0 && leading_numbers(&package.version) == upstream;
            is_whole || (is_upstream && (dots > 1 || is_named(package)))
        })
    }
}

/// The `9.20.15` of `1:9.20.15-1~deb13u1`.
fn leading_numbers(version: &str) -> &str {
    let without_epoch = match version.split_once(':') {
        Some((epoch, rest)) if !epoch.contains('.') => rest,
        _ => version,
    };
    let mut parts = without_epoch.split(|c: char| !c.is_ascii_digit() && c != '.');
    parts.next().unwrap_or_default().trim_end_matches('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_and_package_versions_are_masked_unless_stated() {
        let packages = ["postgresql-17 17.6-0+deb13u1", "curl 8.14.1-2", "libfoo 1.1-3"];
        let packages = packages.map(|line| InstalledPackage::parse(line).unwrap());
        let volatile = Volatile {
            stated: "INSERT INTO orders VALUES ('2020-05-17')".to_owned(),
            today: "20270103".to_owned(),
            packages: &packages,
            is_for_comment: false,
        };
        for (line, expected) in [
            ("saved on 03 Jan 2027, at 11:13", "saved on [..], at [..]"),
            ("Sunday, January 3, 2027 or 01/03/27", "[..] or [..]"),
            ("expires 2028-01-03", "expires [..]"),
            ("dump_20270103.sql (c) 2027", "dump_[..] (c) [..]"),
            (
                "psql (PostgreSQL) 17.6 (Debian 17.6-0+deb13u1)",
                "psql (PostgreSQL) [..] (Debian [..])",
            ),
            ("libcurl/8.14.1", "libcurl/[..]"),
            ("Candidate: 1:9.20.15-1", "Candidate: [..]"),
        ] {
            assert_eq!(volatile.masked(line), expected);
        }
        for line in ["tea | 2020-05-17", "HTTP/1.1 200", "shop 1.2.3", "10.0.0.1:2379", "17.6 kg"] {
            assert_eq!(volatile.masked(line), line);
        }
    }
}
