//! Python's regular expressions, on top of the `regex` crate. A pattern that needs backtracking is
//! an error, such as one with look-around or a back reference.
//!
//! Unlike Python, after a pattern such as `a*?` has matched the empty string, no longer match is
//! tried at the same position.

use std::rc::Rc;

use regex::{Captures, Match, RegexBuilder};

use super::predicates::is;
use super::{flag, further, retext, strings, text, whole};
use crate::TemplateError;
use crate::eval::pattern::Pattern;
use crate::eval::{Found, Run, SLOW, STEP, wrong};
use crate::parse::literal::control;
use crate::pipes::{Given, Pipe, pipe};
use crate::vars::Val;

const FLAGS: &[&str] = &["pattern", "ignorecase", "multiline"];

pub(super) static FILTERS: &[Pipe] = &[
    pipe("regex_escape", &[], 0, |run, of, _| {
        let mark =
            |letter| matches!(letter, '\t'..='\r') || " #$&()*+-.?[\\]^{|}~".contains(letter);
        let escaped = |letter| mark(letter).then_some('\\').into_iter().chain([letter]);
        retext(run, of, |text| text.chars().flat_map(escaped).collect())
    }),
    pipe("regex_findall", &["regex", "multiline", "ignorecase"], 1, find_all),
    pipe(
        "regex_replace",
        &["pattern", "replacement", "ignorecase", "multiline", "count"],
        1,
        replace,
    ),
    pipe("regex_search", &["regex", "*", "ignorecase", "multiline"], 1, search),
];

pub(super) static TESTS: &[Pipe] = &[
    pipe("match", FLAGS, 1, test::<true>),
    pipe("regex", FLAGS, 1, test::<false>),
    pipe("search", FLAGS, 1, test::<false>),
];

/// How many compiled patterns an evaluation keeps. A loop seldom uses more.
const KEPT_MAX: usize = 8;
/// The sizes that a compiled pattern can have, in bytes. It pays for each one that it tries.
const SIZES: [usize; 3] = [1 << 13, 1 << 17, 1 << 20];
/// A search keeps the places of all groups for each part of the pattern.
const GROUPS_MAX: usize = 32;

/// A pattern in the notation of the `regex` crate.
#[derive(Default)]
struct Translation {
    source: String,
    /// The product of all counts such as `{3}`.
    repeats: usize,
    /// Whether `$` stands for the end of any line, although only the last one is meant.
    has_wide_end: bool,
}

fn unsupported(what: &str) -> TemplateError {
    wrong(format!("the regular expression cannot be used: {what}; rewrite it with plain groups"))
}

/// Turns a pattern of Python into one of the `regex` crate, for texts without a line break.
/// `None` if it repeats a repetition, which that crate would read differently.
pub fn python_pattern(pattern: &str) -> Option<String> {
    Some(translate(pattern, false).ok()?.source)
}

/// Python's `$` also matches before a final line break. `widens_end` says that the text has one.
fn translate(pattern: &str, widens_end: bool) -> Result<Translation, TemplateError> {
    let mut out = Translation { repeats: 1, ..Translation::default() };
    let mut rest = pattern.chars();
    // Where the members of the open `[…]` start in the output.
    let mut class = None;
    let mut is_repeated = false;
    while let Some(letter) = rest.next() {
        let source = &mut out.source;
        let follows_repeat = std::mem::take(&mut is_repeated);
        match (letter, class) {
            ('\\', _) => match rest.next() {
                Some('Z') => *source += r"\z",
                Some(next) if matches!(next, '<' | '>') || !next.is_ascii() => source.push(next),
                next => source.extend(['\\'].into_iter().chain(next)),
            },
            ('[', None) => {
                source.push('[');
                class = Some(source.len() + usize::from(rest.as_str().starts_with('^')));
            }
            (']', Some(start)) if source.len() > start => {
                source.push(']');
                class = None;
            }
            ('[' | ']' | '&' | '~' | ' ' | '#', Some(_)) => source.extend(['\\', letter]),
            ('-', Some(_)) if source.ends_with('-') && !source.ends_with(r"\-") => *source += r"\-",
            ('$', None) if widens_end => {
                *source += "(?m:$)";
                out.has_wide_end = true;
            }
            ('+' | '*', None) if follows_repeat => {
                return Err(unsupported("it repeats a repetition"));
            }
            ('{', None) => {
                let after = rest.as_str().trim_start_matches(|it| matches!(it, '0'..='9' | ','));
                let counts = &rest.as_str()[..rest.as_str().len() - after.len()];
                let Some(after) = after.strip_prefix('}').filter(|_| !counts.is_empty()) else {
                    *source += r"\{";
                    continue;
                };
                let most = counts.split(',').flat_map(str::parse).fold(1, usize::max);
                out.repeats = out.repeats.saturating_mul(most);
                source.extend(["{0", counts, "}"]);
                rest = after.chars();
                is_repeated = true;
            }
            _ => {
                source.push(letter);
                is_repeated = class.is_none() && matches!(letter, '*' | '+' | '?');
            }
        }
    }
    Ok(out)
}

fn compile(run: &mut Run<'_>, source: &str, repeats: usize) -> Result<Rc<Pattern>, TemplateError> {
    if let Some(known) = run.patterns.iter().find(|known| known.regex.as_str() == source) {
        return Ok(known.clone());
    }
    for size in SIZES {
        // A class such as `\w` has hundreds of ranges.
        let classes = source.matches(['\\', '[']).count();
        run.pay((source.len() + 32 * classes).saturating_mul(8 * STEP).saturating_add(size))?;
        let regex = match RegexBuilder::new(source).size_limit(size).build() {
            Ok(regex) if regex.captures_len() <= GROUPS_MAX => regex,
            Err(regex::Error::Syntax(why)) => {
                // Only the last line of the error is free of the pattern, which may be secret.
                let why = why.lines().last().unwrap_or_default();
                return Err(unsupported(why.trim_start_matches("error: ")));
            }
            _ => continue,
        };
        let weight = SLOW * (1 + source.len().saturating_mul(repeats).min(size / STEP));
        let pattern = Rc::new(Pattern { regex, weight });
        run.patterns.truncate(KEPT_MAX - 1);
        run.patterns.insert(0, pattern.clone());
        return Ok(pattern);
    }
    Err(unsupported("it is too large"))
}

/// The matches of a pattern in one text.
struct Search<'t> {
    pattern: Rc<Pattern>,
    has_wide_end: bool,
    body: &'t str,
    start: usize,
}

impl<'t> Search<'t> {
    /// `given` has the arguments [`FLAGS`].
    fn new<'v>(
        run: &mut Run<'v>,
        body: &'t str,
        given: [&Option<Val<'v>>; 3],
    ) -> Result<Self, TemplateError> {
        let pattern = text(run, given[0], "")?;
        let inline = pattern.strip_prefix("(?").unwrap_or_default().chars();
        let has_lines = flag(run, given[2], false)?
            || inline.take_while(char::is_ascii_lowercase).any(|flag| flag == 'm');
        let Translation { source, repeats, has_wide_end } =
            translate(pattern, body.ends_with('\n') && !has_lines)?;
        let case = if flag(run, given[1], false)? { "(?i)" } else { "" };
        let lines = if flag(run, given[2], false)? { "(?m)" } else { "" };
        let pattern = compile(run, &format!("{case}{lines}{source}"), repeats)?;
        run.pay(body.len().saturating_mul(pattern.weight))?;
        Ok(Search { pattern, has_wide_end, body, start: 0 })
    }

    /// As in Python, an empty match can follow directly after another match.
    fn next(&mut self, run: &mut Run<'_>) -> Result<Option<Captures<'t>>, TemplateError> {
        let Some(rest) = self.body.get(self.start..) else { return Ok(None) };
        // A search can read to the end of the text, even if it finds a short match.
        run.pay(4 * STEP + rest.len().saturating_mul(self.pattern.weight) / STEP)?;
        let Some(found) = self.pattern.regex.captures_at(self.body, self.start) else {
            return Ok(None);
        };
        let whole = found.get_match();
        let inner = whole.start()..(whole.end() + 1).min(self.body.len().saturating_sub(1));
        if self.has_wide_end
            && self.body.as_bytes().get(inner).is_some_and(|it| it.contains(&b'\n'))
        {
            return Err(wrong("`$` is unclear in these lines; add `| trim`, or `multiline=True`"));
        }
        let step = self.body[whole.end()..].chars().next().map_or(1, char::len_utf8);
        self.start = whole.end() + if whole.is_empty() { step } else { 0 };
        Ok(Some(found))
    }

    /// Reads `1` or `g<name>` after a backslash. Returns the index of the group, and the rest.
    fn group<'s>(&self, source: &'s str) -> Result<(usize, &'s str), TemplateError> {
        let digits = source.bytes().take(3).take_while(u8::is_ascii_digit).count();
        let named = source.strip_prefix("g<").and_then(|rest| rest.split_once('>'));
        let (name, rest) = named.unwrap_or(source.split_at(digits));
        let regex = &self.pattern.regex;
        let at = name.parse().ok().or(regex.capture_names().position(|own| own == Some(name)));
        let why = r"the regular expression has no such group; write `\\g<1>` for the first";
        Ok((at.filter(|at| *at < regex.captures_len()).ok_or_else(|| wrong(why))?, rest))
    }

    /// Splits a replacement into texts, each with the group that follows it.
    fn replacement(&self, mut rest: &str) -> Result<Vec<(String, Option<usize>)>, TemplateError> {
        let mut parts = Vec::new();
        while let Some((before, after)) = rest.split_once('\\') {
            let mut group = None;
            let mut text = before.to_owned();
            match after.chars().next() {
                Some('1'..='9' | 'g') => {
                    (group, rest) = self.group(after).map(|(at, it)| (Some(at), it))?
                }
                Some(letter) if control(letter).is_some() || !letter.is_ascii_alphanumeric() => {
                    text.push(control(letter).unwrap_or('\\'));
                    rest = &after[usize::from(control(letter).is_some())..];
                }
                _ => return Err(wrong("unknown escape in the replacement; double the backslash")),
            }
            parts.push((text, group));
        }
        parts.push((rest.to_owned(), None));
        Ok(parts)
    }
}

fn or_empty(found: Option<Match<'_>>) -> &str {
    found.map_or("", |found| found.as_str())
}

fn test<'v, const AT_START: bool>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    given: Given<'_, 'v>,
) -> Found<'v> {
    let body = run.spelt(of)?;
    let found = Search::new(run, &body, [&given[0], &given[1], &given[2]])?.next(run)?;
    is(found.is_some_and(|found| !AT_START || found.get_match().start() == 0))
}

fn search<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let body = run.spelt(of)?;
    let mut search = Search::new(run, &body, [&given[0], &given[2], &given[3]])?;
    let Some(found) = search.next(run)? else { return Ok(Val::None) };
    if given[1].is_none() {
        return run.string(&found[0]);
    }
    let groups = further(&given[1]).iter().map(|name| {
        run.pay(STEP)?;
        let (at, _) = search.group(run.str(name)?.strip_prefix('\\').unwrap_or_default())?;
        found.get(at).map_or(Ok(Val::None), |group| run.string(group.as_str()))
    });
    groups.collect::<Result<_, _>>().map(Val::List)
}

fn find_all<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let body = run.spelt(of)?;
    let mut search = Search::new(run, &body, [&given[0], &given[2], &given[1]])?;
    let mut all = Vec::new();
    while let Some(found) = search.next(run)? {
        all.push(match found.len() {
            count @ ..=2 => run.string(or_empty(found.get(count - 1)))?,
            _ => Val::Tuple(strings(run, found.iter().skip(1).map(or_empty))?.into()),
        });
    }
    Ok(Val::List(all.into()))
}

fn replace<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let body = run.spelt(of)?;
    let mut search = Search::new(run, &body, [&given[0], &given[2], &given[3]])?;
    let replacement = text(run, &given[1], "")?;
    if replacement.contains(|letter| matches!(letter, '\x01'..='\x07')) {
        run.surprise(r"here `\1` is a control character; write `\\1` for the group");
    }
    run.pay(replacement.len().saturating_mul(2 * STEP))?;
    let parts = search.replacement(replacement)?;
    let mut out = String::new();
    let mut done = 0;
    for _ in 0..Some(whole(&given[4], 0)?).filter(|count| *count != 0).unwrap_or(i64::MAX) {
        let Some(found) = search.next(run)? else { break };
        out += &body[done..found.get_match().start()];
        for (text, group) in &parts {
            let group = or_empty(group.and_then(|at| found.get(at)));
            run.pay(SLOW * (1 + text.len() + group.len()))?;
            out.extend([text, group]);
        }
        done = found.get_match().end();
    }
    run.string(&(out + &body[done..]))
}
