//! The functions for texts and their encodings.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::{Call, Row};
use crate::mcl::fault::{Fault, Outcome};
use crate::mcl::parse::written_type;
use crate::mcl::value::Value;

/// A pattern is compiled with the first of these limits that fits. That gives its size, which
/// decides the cost of a search.
const PATTERN_BYTES: [usize; 5] = [1 << 12, 1 << 15, 1 << 17, 1 << 19, 1 << 22];

pub(super) const ROWS: &[Row] = &[
    ("strings.join", "([]str, str) str", |call, args| join(call, args, |_| true)),
    ("strings.join_nonempty", "([]str, str) str", |call, args| {
        join(call, args, |it| !it.is_empty())
    }),
    ("strings.split", "(str, str) []str", |call, args| {
        let [text, separator] = texts(args)?;
        // An empty separator gives the characters.
        let parts = text.split(separator).filter(|it| !separator.is_empty() || !it.is_empty());
        call.pay_items(2 * parts.clone().count())?;
        call.evaluator.pay(text.len())?;
        Ok(Vec::from_iter(parts.map(Value::from)).into())
    }),
    ("strings.trim_space", "(str) str", |_, args| Ok(args[0].text()?.trim().into())),
    ("strings.to_lower", "(str) str", |_, args| in_case(&args[0], char::to_lowercase)),
    ("strings.to_upper", "(str) str", |_, args| in_case(&args[0], char::to_uppercase)),
    ("strings.replace_all", "(str, str, str) str", |call, args| {
        let [text, old, new] = texts(args)?;
        call.evaluator.pay(text.matches(old).count().saturating_mul(new.len() + 1))?;
        Ok(text.replace(old, new).into())
    }),
    ("strings.contains", "(str, str) bool", |_, args| {
        texts(args).map(|[text, part]| text.contains(part).into())
    }),
    ("strings.has_prefix", "(str, str) bool", |_, args| {
        texts(args).map(|[text, part]| text.starts_with(part).into())
    }),
    ("strings.has_suffix", "(str, str) bool", |_, args| {
        texts(args).map(|[text, part]| text.ends_with(part).into())
    }),
    ("strings.substr", "(str, int, int) str", |_, args| {
        let [from, before] =
            [args[1].int()?, args[2].int()?].map(|it| it.try_into().unwrap_or(usize::MAX));
        let why = "strings.substr: the range is outside of the text, or cuts a character";
        args[0].text()?.get(from..before).map(Value::from).ok_or_else(|| Fault::missing(why))
    }),
    ("strings.left_pad", "(str, str, int) str", |call, args| {
        Ok((padding(call, args)? + args[0].text()?).into())
    }),
    ("strings.right_pad", "(str, str, int) str", |call, args| {
        Ok(format!("{}{}", args[0], padding(call, args)?).into())
    }),
    ("regexp.match", "(str, str) bool", matches),
    ("encoding.base64_encode", "(str) str", |_, args| {
        Ok(BASE64_STANDARD.encode(args[0].text()?).into())
    }),
    ("encoding.base64_decode", "(str) str", |call, args| {
        let bytes = BASE64_STANDARD.decode(args[0].text()?.replace(['\r', '\n'], "")).ok();
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        text.map(Value::from).ok_or_else(|| call.unparsed(&args[0], "the Base64 of a UTF-8 text"))
    }),
];

pub(super) const JSON: &[Row] = &[
    ("encoding.decode_json", "(str) D", decode_json),
    ("encoding.decode_json", "(str, str) D", decode_json),
];

fn texts<const N: usize>(args: &[Value]) -> Outcome<[&str; N]> {
    let mut all = [""; N];
    for (text, argument) in all.iter_mut().zip(args) {
        *text = argument.text()?;
    }
    Ok(all)
}

/// As in Go, a letter stays if its other case has several letters.
fn in_case<T: ExactSizeIterator<Item = char>>(text: &Value, change: fn(char) -> T) -> Outcome {
    let one = |letter| {
        Some(change(letter)).filter(|it| it.len() == 1).and_then(T::last).unwrap_or(letter)
    };
    Ok(String::from_iter(text.text()?.chars().map(one)).into())
}

fn join(call: &mut Call<'_, '_>, args: &[Value], counts: fn(&&str) -> bool) -> Outcome {
    let mut parts: Vec<&str> = args[0].list()?.iter().map(Value::text).collect::<Outcome<_>>()?;
    parts.retain(counts);
    call.evaluator.pay(parts.len().saturating_mul(args[1].length()?))?;
    Ok(parts.join(args[1].text()?).into())
}

/// As many whole pads as the text needs to reach the length, in bytes.
fn padding(call: &mut Call<'_, '_>, args: &[Value]) -> Outcome<String> {
    let [text, pad] = texts(args)?;
    let lack = usize::try_from(args[2].int()?).unwrap_or(0).saturating_sub(text.len());
    if lack > 0 && pad.is_empty() {
        return Err(call.misused("the pad cannot be empty"));
    }
    call.evaluator.pay(lack)?;
    Ok(pad.repeat(lack.div_ceil(pad.len().max(1))))
}

fn matches(call: &mut Call<'_, '_>, args: &[Value]) -> Outcome {
    let [pattern, text] = texts(args)?;
    if !call.evaluator.patterns.contains_key(pattern) {
        let compiled = compile(call, &args[0])?;
        call.evaluator.patterns.insert(pattern.to_owned(), compiled);
    }
    call.evaluator.pay(text.len().saturating_mul(call.evaluator.patterns[pattern].1 >> 9))?;
    Ok(call.evaluator.patterns[pattern].0.is_match(text).into())
}

fn compile(call: &mut Call<'_, '_>, pattern: &Value) -> Outcome<(regex::Regex, usize)> {
    let text = with_ascii_classes(pattern.text()?);
    for size in PATTERN_BYTES {
        call.evaluator.pay(size + 256 * text.len())?;
        match regex::RegexBuilder::new(&text).size_limit(size).build() {
            Ok(compiled) => return Ok((compiled, size)),
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(_) => return Err(call.unparsed(pattern, "a supported regular expression")),
        }
    }
    Err(call.misused("the pattern is too large"))
}

/// In Go, `\d`, `\s`, `\w` and `\b` know only ASCII, and `\<` is no border of a word.
fn with_ascii_classes(pattern: &str) -> String {
    let mut all = String::new();
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        let escaped = (letter == '\\').then(|| letters.next()).flatten();
        let not = if escaped.is_some_and(char::is_uppercase) { "^" } else { "" };
        match escaped {
            Some('d' | 'D') => all += &format!("[{not}0-9]"),
            Some('s' | 'S') => all += &format!(r"[{not}\t\n\f\r ]"),
            Some('w' | 'W') => all += &format!("[{not}0-9A-Za-z_]"),
            Some(sign @ ('<' | '>')) => all.push(sign),
            Some('b') => all += r"(?-u:\b)",
            _ => all.extend([letter].into_iter().chain(escaped)),
        }
    }
    all
}

fn decode_json(call: &mut Call<'_, '_>, args: &[Value]) -> Outcome {
    let text = args[0].text()?.trim_start_matches('\u{feff}');
    let written = args.get(1).map(Value::text).transpose()?;
    call.evaluator.pay(16 * (text.len() + written.map_or(0, str::len)))?;
    // Only a call in a template has no inferred type.
    let written = written.and_then(written_type);
    let ty = call.evaluator.program.conversions.get(&call.place.1).or(written.as_ref());
    let ty = ty.ok_or_else(|| call.misused("a call in a template needs a type"))?;
    if args.len() == 2 && written.as_ref() != Some(ty) {
        return Err(call.misused(&format!("the computed type is not `{ty}`, which the uses need")));
    }
    let json = serde_json::from_str(text).map_err(|why| {
        Fault::missing(format!("encoding.decode_json: line {} of the text is not JSON", why.line()))
    })?;
    Value::of_json(&json, ty)
        .map_err(|why| Fault::fatal(format!("the JSON text {why}"), "correct the text or the type"))
}
