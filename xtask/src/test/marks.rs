//! Reads what a test says about itself: its needs in `#[ignore = "…"]`, and its tier in a comment
//! `// tier: …` above it. CONTRIBUTING.md lists the marks.
//!
//! The needs keep a plain `cargo test` from running the test, and the test program reports them.
//! The tier is a comment because stable Rust has no attribute for it that leaves the test enabled.

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum as _;

use super::long::Part;
use lab::image::SUITES;

const TIER_COMMENT: &str = "// tier: ";

/// The needs and the tier of a test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Marks {
    pub(super) needs_etcd: bool,
    /// The Debian release whose etcd the test needs, in place of the default one.
    pub(super) suite: Option<&'static str>,
    /// The Debian release with the etcd to which the test upgrades.
    pub(super) next_suite: Option<&'static str>,
    pub(super) needs_engine: bool,
    pub(super) needs_browser: bool,
    /// The test computes for about 10 s or more in a debug build.
    pub(super) is_slow: bool,
    /// With `None`, the needs decide between the quick and the full tier.
    pub(super) tier: Option<MarkedTier>,
    pub(super) runs_alone: bool,
    /// `--long` runs the test again with this environment variable, as (name, value).
    pub(super) repeat_with: Option<(String, String)>,
}

/// The first tier that runs a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MarkedTier {
    Quick,
    Full,
    /// The full tier, in the group that `.ci/run` gives the newest Docker.
    Smoke,
    Long,
    /// This part of `--long`, with the whole machine.
    Part(Part),
}

impl Marks {
    /// Parses the reason of a test's `#[ignore]`, and the text of its tier comment.
    pub(super) fn parse(reason: Option<&str>, tier: Option<&str>) -> anyhow::Result<Marks> {
        let mut marks = Marks::default();
        for need in reason.iter().flat_map(|list| list.split(',')) {
            marks.add_need(need.trim())?;
        }
        for mark in tier.iter().flat_map(|list| list.split(',')) {
            marks.add_tier(mark.trim())?;
        }
        ensure!(
            reason.is_some() || !marks.is_long(),
            "a plain `cargo test` would run this long test; add #[ignore = \"slow\"]"
        );
        Ok(marks)
    }

    /// Whether only `--long` runs the test.
    pub(super) fn is_long(&self) -> bool {
        matches!(self.tier, Some(MarkedTier::Long | MarkedTier::Part(_)))
    }

    fn add_need(&mut self, need: &str) -> anyhow::Result<()> {
        match Vec::from_iter(need.split(' '))[..] {
            ["slow"] => self.is_slow = true,
            ["needs", "etcd"] => self.needs_etcd = true,
            ["needs", "etcd", "of", name] => {
                self.needs_etcd = true;
                self.suite = Some(suite(name)?);
            }
            ["needs", "etcd", "of", older, "and", newer] => {
                self.needs_etcd = true;
                self.suite = Some(suite(older)?);
                self.next_suite = Some(suite(newer)?);
            }
            ["needs", "a", "container", "engine"] => self.needs_engine = true,
            ["needs", "Chromium"] => self.needs_browser = true,
            // The test itself checks for anything else, and is skipped without it.
            ["needs", _, ..] => {}
            _ => bail!("`{need}` is not a reason to ignore a test; write `needs …` or `slow`"),
        }
        Ok(())
    }

    fn add_tier(&mut self, mark: &str) -> anyhow::Result<()> {
        match Vec::from_iter(mark.split(' '))[..] {
            ["quick"] => self.tier = Some(MarkedTier::Quick),
            ["full"] => self.tier = Some(MarkedTier::Full),
            ["smoke"] => self.tier = Some(MarkedTier::Smoke),
            ["long"] => self.tier = Some(MarkedTier::Long),
            ["part", name] => {
                let part = Part::from_str(name, false).ok().filter(|part| part.needs_programs());
                let part = part.with_context(|| format!("`{name}` is not a part with tests"))?;
                self.tier = Some(MarkedTier::Part(part));
            }
            ["alone"] => self.runs_alone = true,
            ["repeat", "with", variable] if let Some((name, value)) = variable.split_once('=') => {
                self.repeat_with = Some((name.into(), value.into()));
            }
            _ => bail!(
                "unknown tier `{mark}`; write quick, full, smoke, long, part NAME, alone, or \
                 repeat with NAME=VALUE"
            ),
        }
        Ok(())
    }
}

fn suite(name: &str) -> anyhow::Result<&'static str> {
    let suite = SUITES.into_iter().find(|suite| *suite == name);
    suite.with_context(|| format!("unknown release `{name}`; choose one of {}", SUITES.join(", ")))
}

/// Finds the tier comments in the formatted source of `module`. Returns the full name of the
/// function below each comment, and the comment's text.
pub(super) fn tier_comments(module: &[&str], source: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    if !source.contains(TIER_COMMENT) {
        return found;
    }

    // A syntax tree would lack the comments, and the tests inside of `proptest!`.
    let mut path = module.to_vec();
    let mut closing_lines = Vec::new();
    let mut comments = Vec::new();
    for line in source.lines() {
        let code = line.trim_start();
        if let Some(text) = code.strip_prefix(TIER_COMMENT) {
            comments.push(text);
        } else if let [.., "mod", name, "{"] = Vec::from_iter(code.split(' '))[..] {
            path.push(name);
            closing_lines.push(line.replace(code, "}"));
        } else if closing_lines.pop_if(|closing| closing == line).is_some() {
            path.pop();
        } else if let Some(signature) = code.trim_start_matches("async ").strip_prefix("fn ")
            && let Some((function, _)) = signature.split_once('(')
            && !comments.is_empty()
        {
            found.push(([&path[..], &[function]].concat().join("::"), comments.join(", ")));
            comments.clear();
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needs_and_tier_are_lists() {
        let reason = "needs root, needs etcd of bookworm and sid";
        let expected = Marks {
            needs_etcd: true,
            suite: Some("bookworm"),
            next_suite: Some("sid"),
            tier: Some(MarkedTier::Quick),
            repeat_with: Some(("A".into(), "1".into())),
            ..Marks::default()
        };
        assert_eq!(Marks::parse(Some(reason), Some("quick, repeat with A=1")).unwrap(), expected);
    }

    #[test]
    fn wrong_mark_is_rejected_with_advice() {
        for (reason, tier, advice) in [
            (Some(""), None, "write `needs …` or `slow`"),
            (Some("flaky"), None, "`flaky` is not a reason"),
            (Some("needs etcd of buster"), None, "choose one of bookworm"),
            (Some("slow"), Some("part books"), "not a part with tests"),
            (None, Some("quik"), "unknown tier `quik`"),
            (None, Some("repeat with A"), "NAME=VALUE"),
            (None, Some("long"), "add #[ignore"),
        ] {
            let failure = Marks::parse(reason, tier).unwrap_err().to_string();
            assert!(failure.contains(advice), "{failure}");
        }
    }

    #[test]
    fn comment_belongs_to_the_next_function_in_its_module() {
        let source = [
            "pub(super) mod timing {",
            "    fn helper() {",
            "    }",
            "    // tier: long",
            "    // tier: alone",
            "    #[tokio::test]",
            "    async fn joins() {}",
            "}",
            "// tier: quick",
            "#[test]",
            "fn joins() {}",
            "fn leaves() {}",
        ];
        let expected = [("life::timing::joins", "long, alone"), ("life::joins", "quick")];
        let expected = expected.map(|(name, text)| (name.to_owned(), text.to_owned()));
        assert_eq!(tier_comments(&["life"], &source.join("\n")), expected);
    }
}
