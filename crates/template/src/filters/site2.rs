//! The filters, tests and functions that only the templates of a site (`language: 2`) have. They
//! take the names and arguments of Ansible's.

use std::cmp::Ordering;

use base64::Engine as _;
use regex::RegexBuilder;
use serde::Serialize as _;

use super::flag;
use super::plain::{json, remade, text};
use crate::TemplateError;
use crate::eval::{Found, Run, SLOW, STEP, scalar, written, wrong};
use crate::pipes::{Given, Pipe, pipe};
use crate::value::Scalar;
use crate::vars::Val;

pub(super) static FILTERS: &[Pipe] = &[
    pipe("b64encode", &[], 0, |run, of, _| {
        remade(run, of, |text| base64::engine::general_purpose::STANDARD.encode(text))
    }),
    pipe("comment", &["decoration"], 0, comment),
    pipe("indent", &["width", "first"], 0, indent),
    pipe("items", &[], 0, items),
    pipe("keys", &[], 0, |run, of, _| Ok(Val::List(run.items(map(of)?)?))),
    pipe("list", &[], 0, |run, of, _| Ok(Val::List(run.items(of)?))),
    pipe("quote", &[], 0, |run, of, _| remade(run, of, quote)),
    pipe("regex_replace", &["pattern", "replacement"], 1, regex_replace),
    pipe("split", &["separator", "limit"], 0, split),
    pipe("string", &[], 0, |run, of, _| remade(run, of, str::to_owned)),
    pipe("to_json", &["indent"], 0, |run, of, given| to_json(run, of, number(&given[0])?)),
    pipe("to_nice_json", &["indent"], 0, |run, of, given| {
        to_json(run, of, number(&given[0])?.or(Some(4)))
    }),
    pipe("to_yaml", &[], 0, to_yaml),
    pipe("values", &[], 0, |run, of, _| Ok(Val::List(run.values(map(of)?)?))),
];

/// The function `range`. Its first argument takes the place of a filter's input.
pub(super) static FUNCTIONS: &[Pipe] = &[pipe("range", &["end", "step"], 0, range)];

/// The test `version`.
pub(super) static TESTS: &[Pipe] = &[pipe("version", &["version", "operator"], 1, version)];

/// The cost of compiling a usual regular expression.
const REGEX_PRICE: usize = 20_000;

/// The most memory that a compiled regular expression may use, in bytes.
const REGEX_SIZE_MAX: usize = 1 << 20;

fn map<'m, 'v>(of: &'m Val<'v>) -> Result<&'m Val<'v>, TemplateError> {
    let other = || wrong(format!("expected a map, found {}", of.named()));
    of.is_map().then_some(of).ok_or_else(other)
}

fn integer(value: &Val<'_>) -> Result<i64, TemplateError> {
    match value {
        Val::Int(number) => Ok(*number),
        other => Err(wrong(format!("expected a number, found {}; add `| int`", other.named()))),
    }
}

/// An optional argument that counts something. A negative number counts as absent.
fn number(given: &Option<Val<'_>>) -> Result<Option<usize>, TemplateError> {
    Ok(given.as_ref().map(integer).transpose()?.and_then(|number| number.try_into().ok()))
}

fn items<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    let (keys, values) = (run.items(map(of)?)?, run.values(of)?);
    run.pay(keys.len().saturating_mul(4 * STEP))?;
    let pair = |(key, value): (&Val<'v>, &Val<'v>)| Val::List([key.clone(), value.clone()].into());
    Ok(Val::List(keys.iter().zip(values.iter()).map(pair).collect()))
}

/// Quotes a text as one word for a POSIX shell.
pub(super) fn quote(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "@%+=:,./-_".contains(c));
    if is_plain && !text.is_empty() {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', "'\"'\"'"))
}

/// Turns a text into a block of comment lines, with an empty comment line on each side.
fn comment<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let mark = text(&given[0])?.unwrap_or("# ".into());
    let mark = match &*mark {
        "plain" => "# ",
        "c" => "// ",
        "erlang" => "% ",
        other => other,
    };
    let body = written(scalar(of)?);
    let lines: Vec<&str> = [""].into_iter().chain(body.lines()).chain([""]).collect();
    let line = |line: &&str| format!("{mark}{line}").trim_end().to_owned();
    let bytes = body.len() + lines.len().saturating_mul(mark.len() + STEP);
    run.made(bytes, || lines.iter().map(line).collect::<Vec<_>>().join("\n"))
}

fn indent<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let width = number(&given[0])?.unwrap_or(4);
    let first = flag(run, &given[1], false)?;
    let body = written(scalar(of)?);
    let line = |(at, line): (usize, &str)| {
        let stays = (at == 0 && !first) || line.trim_end_matches(['\r', '\n']).is_empty();
        " ".repeat(if stays { 0 } else { width }) + line
    };
    let bytes = body.lines().count().saturating_mul(width.saturating_add(STEP));
    let lines = body.split_inclusive('\n').enumerate();
    run.made(bytes.saturating_add(body.len()), || lines.map(line).collect())
}

/// Splits a text at a separator, or at white space. With a limit, the last part has the rest.
fn split<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let (body, separator) = (written(scalar(of)?), text(&given[0])?);
    let most = number(&given[1])?.map_or(usize::MAX, |limit| limit.saturating_add(1));
    let parts: Box<dyn Iterator<Item = &str>> = match separator.as_deref() {
        Some("") => return Err(wrong("the separator of `split` is empty")),
        Some(separator) => Box::new(body.splitn(most, separator)),
        None if most < usize::MAX => return Err(wrong("the limit of `split` needs a separator")),
        None => Box::new(body.split_whitespace()),
    };
    run.pay(body.len().saturating_mul(SLOW))?;
    let parts = parts.map(|part| run.made(2 * STEP + part.len(), || part.to_owned()));
    Ok(Val::List(parts.collect::<Result<_, _>>()?))
}

fn regex_replace<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let (body, pattern) = (written(scalar(of)?), text(&given[0])?.unwrap_or_default());
    let replacement = replacement(&text(&given[1])?.unwrap_or_default());
    let search = body.len().saturating_mul(SLOW + pattern.len());
    run.pay(search.saturating_add(pattern.len().div_ceil(16).saturating_mul(REGEX_PRICE)))?;
    let regex = RegexBuilder::new(&pattern).size_limit(REGEX_SIZE_MAX).build().map_err(|why| {
        // Only the last line of the error is free of the pattern, which may be secret.
        let why = why.to_string();
        let why = why.lines().last().unwrap_or_default().trim_start_matches("error: ");
        wrong(format!("the pattern of `regex_replace` is not valid: {why}"))
    })?;
    let (mut made, mut done) = (String::new(), 0);
    let groups = replacement.matches('$').count();
    for found in regex.captures_iter(&body) {
        let whole = found.get_match();
        // A search can read to the end of the text, even if it finds a short match.
        let searched = STEP + (body.len() - done) / SLOW + replacement.len();
        run.pay(whole.len().saturating_mul(groups).saturating_add(searched))?;
        made.push_str(&body[done..whole.start()]);
        found.expand(&replacement, &mut made);
        done = whole.end();
    }
    run.made(made.len() + body.len() - done, || made + &body[done..])
}

/// Translates Python's `\1` and `\g<name>` to the notation of the `regex` crate.
fn replacement(python: &str) -> String {
    let (mut made, mut rest) = (String::new(), python);
    while let Some((before, after)) = rest.split_once('\\') {
        made += &before.replace('$', "$$");
        let digits = after.bytes().take_while(u8::is_ascii_digit).count();
        let named = after.strip_prefix("g<").and_then(|name| name.split_once('>'));
        let (part, after) = match (named, after.as_bytes().first()) {
            (Some((name, after)), _) => (format!("${{{name}}}"), after),
            _ if digits > 0 => (format!("${{{}}}", &after[..digits]), &after[digits..]),
            (_, Some(b'n')) => ("\n".to_owned(), &after[1..]),
            (_, Some(b't')) => ("\t".to_owned(), &after[1..]),
            _ => ("\\".to_owned(), after.trim_prefix('\\')),
        };
        made += &part;
        rest = after;
    }
    made + &rest.replace('$', "$$")
}

fn to_json<'v>(run: &mut Run<'v>, of: &Val<'v>, indent: Option<usize>) -> Found<'v> {
    run.weigh_result(of)?;
    let value = json(run, of)?;
    let text = indent.map_or_else(
        || value.to_string(),
        |width| {
            let (mut bytes, spaces) = (Vec::new(), vec![b' '; width.min(8)]);
            let format = serde_json::ser::PrettyFormatter::with_indent(&spaces);
            let mut writer = serde_json::Serializer::with_formatter(&mut bytes, format);
            value.serialize(&mut writer).expect("writing JSON to memory cannot fail");
            String::from_utf8_lossy_owned(bytes)
        },
    );
    run.made(4 * STEP + text.len().saturating_mul(SLOW), || text)
}

fn to_yaml<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    run.weigh_result(of)?;
    let text = serde_yaml::to_string(&json(run, of)?);
    let text = text.map_err(|_| wrong("`to_yaml` cannot write this value"))?;
    run.made(4 * STEP + text.len().saturating_mul(SLOW), || text)
}

pub(super) fn range<'v>(run: &mut Run<'v>, first: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let (start, end) = match &given[0] {
        Some(end) => (integer(first)?, integer(end)?),
        None => (0, integer(first)?),
    };
    let step = given[1].as_ref().map_or(Ok(1), integer)?;
    if step == 0 {
        return Err(wrong("the step of `range` is 0"));
    }
    let numbers = std::iter::successors(Some(start), |number| number.checked_add(step));
    let numbers = numbers.take_while(|number| if step > 0 { *number < end } else { *number > end });
    let count = (end.abs_diff(start) / step.unsigned_abs()).try_into().unwrap_or(usize::MAX);
    run.pay(count.saturating_mul(2 * STEP))?;
    Ok(Val::List(numbers.map(Val::Int).collect()))
}

fn version<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let (left, right) = (written(scalar(of)?), text(&given[0])?.unwrap_or_default());
    run.pay((left.len() + right.len()).saturating_mul(STEP))?;
    let order = version_parts(&left).cmp(&version_parts(&right));
    Ok(Val::Bool(comparison(text(&given[1])?.as_deref().unwrap_or("=="))?(order)))
}

/// Reads the operator of the test `version`.
pub(super) fn comparison(operator: &str) -> Result<fn(Ordering) -> bool, TemplateError> {
    Ok(match operator {
        "<" | "lt" => Ordering::is_lt,
        "<=" | "le" => Ordering::is_le,
        ">" | "gt" => Ordering::is_gt,
        ">=" | "ge" => Ordering::is_ge,
        "==" | "=" | "eq" => Ordering::is_eq,
        "!=" | "<>" | "ne" => Ordering::is_ne,
        _ => return Err(wrong("the test `version` takes `<`, `<=`, `==`, `!=`, `>=` or `>`")),
    })
}

/// The numbers and words of a version, without zeros at the end: `12.0` equals `12`.
fn version_parts(version: &str) -> Vec<Scalar<'_>> {
    let mut parts = Vec::new();
    for mut rest in version.split(|c: char| !c.is_alphanumeric()) {
        while let Some(is_number) = rest.chars().next().map(|c| c.is_ascii_digit()) {
            let end = rest.find(|c: char| c.is_ascii_digit() != is_number).unwrap_or(rest.len());
            let (part, after) = rest.split_at(end);
            parts.push(part.parse().map_or(Scalar::Text(part), Scalar::Int));
            rest = after;
        }
    }
    while parts.pop_if(|last| *last == Scalar::Int(0)).is_some() {}
    parts
}
