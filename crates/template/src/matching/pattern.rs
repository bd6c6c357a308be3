//! Patterns for texts: an exact string, a glob, or a regular expression for the whole text.
//!
//! An empty glob is an error, and so is a pattern with an unclosed bracket. Both would match
//! nothing.

use std::collections::BTreeMap;

use globset::GlobBuilder;
use regex::{Regex, RegexBuilder, bytes};

use quorate_base::spec::rule::{LabelTest, Matcher};

/// The maximum allowed length of a regular expression, in bytes.
const REGEX_BYTES_MAX: usize = 256;
/// The maximum allowed length of a glob, in bytes.
const GLOB_BYTES_MAX: usize = 1024;
/// The most memory that a compiled regular expression may use, in bytes.
const REGEX_SIZE_MAX: usize = 1 << 20;

/// A [`Matcher`], compiled.
#[derive(Clone, Debug)]
pub enum Pattern {
    /// The text equals this string.
    Is(String),
    /// The text matches this glob.
    Glob(bytes::Regex),
    /// This regular expression matches the whole text.
    Regex(Regex),
    /// At least one of these patterns matches.
    Any(Vec<Pattern>),
    /// The inner pattern does not match.
    Not(Box<Pattern>),
}

impl Pattern {
    /// Compiles a pattern for names and hosts, in which `*` matches any characters.
    pub fn new(matcher: &Matcher) -> Result<Self, String> {
        Pattern::compile(matcher, false)
    }

    /// Compiles a pattern for paths, in which `*` does not match a slash.
    pub fn of_path(matcher: &Matcher) -> Result<Self, String> {
        Pattern::compile(matcher, true)
    }

    fn compile(matcher: &Matcher, slashes: bool) -> Result<Self, String> {
        Ok(match matcher {
            Matcher::Is(text) => Pattern::Is(text.clone()),
            Matcher::Glob(text) if is_plain(text) => Pattern::Is(text.clone()),
            Matcher::Glob(text) => Pattern::Glob(glob(text, slashes)?),
            Matcher::Regex(text) => Pattern::Regex(regex(text)?),
            Matcher::Any(all) => Pattern::Any(
                all.iter().map(|one| Pattern::compile(one, slashes)).collect::<Result<_, _>>()?,
            ),
            Matcher::Not(one) => Pattern::Not(Box::new(Pattern::compile(one, slashes)?)),
        })
    }

    /// Whether the pattern matches this text.
    pub fn matches(&self, text: &str) -> bool {
        match self {
            Pattern::Is(wanted) => wanted == text,
            Pattern::Glob(glob) => glob.is_match(text.as_bytes()),
            Pattern::Regex(regex) => regex.is_match(text),
            Pattern::Any(all) => all.iter().any(|one| one.matches(text)),
            Pattern::Not(one) => !one.matches(text),
        }
    }
}

fn is_plain(glob: &str) -> bool {
    !glob.is_empty() && !glob.contains(['*', '?', '[', ']', '{', '}', '\\'])
}

/// Compiles a glob to a regex. The `globset` crate only translates the glob into the text of a
/// regex. This function compiles that text itself, because `globset` would panic if compiling
/// failed. Very deeply nested braces can cause such a failure.
fn glob(text: &str, slashes: bool) -> Result<bytes::Regex, String> {
    if text.is_empty() {
        return Err("a glob must not be empty".to_owned());
    }
    if text.len() > GLOB_BYTES_MAX {
        return Err(format!("a glob may have at most {GLOB_BYTES_MAX} bytes"));
    }
    let built = GlobBuilder::new(text).literal_separator(slashes).backslash_escape(true).build();
    let glob = built.map_err(|why| format!("the glob `{text}` is not valid: {}", why.kind()))?;
    bytes::RegexBuilder::new(glob.regex())
        .dot_matches_new_line(true)
        .size_limit(REGEX_SIZE_MAX)
        .build()
        .map_err(|_| format!("the glob `{}` is too complex", quorate_base::ident::shown(text)))
}

fn regex(text: &str) -> Result<Regex, String> {
    if text.len() > REGEX_BYTES_MAX {
        return Err(format!("a regex may have at most {REGEX_BYTES_MAX} bytes"));
    }
    // Compile the regex twice: first as written, then wrapped in `^(?:…)$`. The first step rejects
    // an invalid regex such as `a)(b`, which the wrapping would make valid.
    let build = |text: &str| RegexBuilder::new(text).size_limit(REGEX_SIZE_MAX).build();
    build(text).and_then(|_| build(&format!("^(?:{text})$"))).map_err(|why| {
        let why = why.to_string();
        let why = why.lines().last().unwrap_or_default();
        format!("the regex `{text}` is not valid: {}", why.trim_start_matches("error: "))
    })
}

/// A list of globs. The list matches if any of its globs matches.
#[derive(Clone, Debug)]
pub struct Globs(Vec<Pattern>);

impl Globs {
    /// Compiles the globs.
    pub fn new(globs: &[String]) -> Result<Self, String> {
        let one = |text: &String| Pattern::new(&Matcher::Glob(text.clone()));
        globs.iter().map(one).collect::<Result<_, _>>().map(Globs)
    }

    /// Whether any glob matches. False for an empty list.
    pub fn matches(&self, text: &str) -> bool {
        self.0.iter().any(|one| one.matches(text))
    }

    /// The position of the first glob that matches.
    pub fn first(&self, text: &str) -> Option<usize> {
        self.0.iter().position(|one| one.matches(text))
    }
}

/// A compiled condition on one label.
#[derive(Clone, Debug)]
pub(super) enum Test {
    Exists(bool),
    Matches(Pattern),
}

impl Test {
    pub(super) fn new(test: &LabelTest) -> Result<Self, String> {
        match test {
            LabelTest::Exists(wanted) => Ok(Test::Exists(*wanted)),
            LabelTest::Matches(matcher) => Pattern::new(matcher).map(Test::Matches),
        }
    }

    /// Whether the label's value passes the test. If the label is missing, every pattern fails,
    /// including a negated pattern.
    pub(super) fn holds(&self, value: Option<&str>) -> bool {
        match self {
            Test::Exists(wanted) => value.is_some() == *wanted,
            Test::Matches(pattern) => value.is_some_and(|value| pattern.matches(value)),
        }
    }
}

/// A set of conditions on labels. All conditions must be true.
#[derive(Clone, Debug)]
pub struct Labels(Vec<(String, Test)>);

impl Labels {
    /// Compiles the conditions.
    pub fn new(tests: &BTreeMap<String, LabelTest>) -> Result<Self, String> {
        let one = |(key, test): (&String, &LabelTest)| Ok((key.clone(), Test::new(test)?));
        tests.iter().map(one).collect::<Result<_, _>>().map(Labels)
    }

    /// Whether all conditions are true.
    pub fn hold(&self, labels: &BTreeMap<String, String>) -> bool {
        self.0.iter().all(|(key, test)| test.holds(labels.get(key).map(String::as_str)))
    }
}
