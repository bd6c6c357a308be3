//! The filters and methods of language 3 for texts and paths.

use super::format::padded;
use super::predicates::is;
use super::{flag, lists, or_none, plain, present, restring, retext, size, strings, text, whole};
use crate::eval::{Found, Run, STEP, wrong};
use crate::pipes::{Given, Pipe, pipe};
use crate::vars::Val;

pub(super) static FILTERS: &[Pipe] = &[
    pipe("basename", &[], 0, |run, of, _| restring(run, of, plain::basename)),
    pipe("capitalize", &[], 0, |run, of, _| retext(run, of, capitalized)),
    pipe("center", &["width"], 0, |run, of, given| {
        let width = size(&given[0], 80)?;
        let text = run.spelt(of)?;
        let room = width.saturating_sub(text.chars().count());
        let left = room / 2 + (room & width & 1);
        run.made(width.max(text.len()), || " ".repeat(left) + &text + &" ".repeat(room - left))
    }),
    pipe("comment", COMMENT, 0, comment),
    pipe("dirname", &[], 0, |run, of, _| restring(run, of, dirname)),
    pipe("indent", &["width", "first", "blank"], 0, indent),
    pipe("lower", &[], 0, |run, of, _| retext(run, of, str::to_lowercase)),
    pipe("path_join", &[], 0, path_join),
    pipe("replace", &["old", "new", "count"], 2, replace),
    pipe("safe", &[], 0, |run, of, _| retext(run, of, str::to_owned)),
    pipe("split", &["sep", "maxsplit"], 0, split::<true>),
    pipe("splitext", &[], 0, |run, of, _| {
        let path = run.str(of)?;
        let name = path.rsplit('/').next().unwrap_or_default().trim_start_matches('.');
        let at = path.len() - name.rfind('.').map_or(0, |at| name.len() - at);
        Ok(Val::Tuple(strings(run, [&path[..at], &path[at..]])?.into()))
    }),
    pipe("string", &[], 0, |run, of, _| retext(run, of, str::to_owned)),
    pipe("title", &[], 0, |run, of, _| {
        let is_gap = |letter| is_space(letter) || "-({[<".contains(letter);
        retext(run, of, |text| text.split_inclusive(is_gap).map(capitalized).collect())
    }),
    pipe("trim", &["chars"], 0, |run, of, given| {
        retext(run, of, str::to_owned).and_then(|text| strip::<true, true>(run, &text, given))
    }),
    pipe("upper", &[], 0, |run, of, _| retext(run, of, str::to_uppercase)),
];

pub(super) static METHODS: &[Pipe] = &[
    pipe("capitalize", &[], 0, |run, of, _| restring(run, of, capitalized)),
    pipe("endswith", &["suffix"], 1, has_end::<false>),
    pipe("find", &["sub"], 1, find),
    pipe("isdigit", &[], 0, |run, of, _| {
        is(run.str(of)?.chars().all(char::is_numeric) && of.is_true())
    }),
    pipe("join", &["iterable"], 1, |run, of, given| {
        let items = run.items(&or_none(&given[0]))?;
        items.iter().chain([of]).try_for_each(|item| run.str(item).map(drop))?;
        lists::join(run, &Val::List(items), &[Some(of.clone()), None])
    }),
    pipe("ljust", &["width", "fillchar"], 1, |run, of, given| justify(run, of, given, '<')),
    pipe("lower", &[], 0, |run, of, _| restring(run, of, str::to_lowercase)),
    pipe("lstrip", &["chars"], 0, strip::<true, false>),
    pipe("partition", &["sep"], 1, |run, of, given| {
        let whole = run.str(of)?;
        let mark = Some(text(run, &given[0], "")?).filter(|mark| !mark.is_empty());
        let mark = mark.ok_or_else(|| wrong(NO_SEPARATOR))?;
        let parts = whole.split_once(mark).map_or([whole, "", ""], |(a, b)| [a, mark, b]);
        Ok(Val::Tuple(strings(run, parts)?.into()))
    }),
    pipe("replace", &["old", "new", "count"], 2, |run, of, given| {
        given[..2].iter().flatten().chain([of]).try_for_each(|text| run.str(text).map(drop))?;
        replace(run, of, given)
    }),
    pipe("rjust", &["width", "fillchar"], 1, |run, of, given| justify(run, of, given, '>')),
    pipe("rsplit", &["sep", "maxsplit"], 0, split::<false>),
    pipe("rstrip", &["chars"], 0, strip::<false, true>),
    pipe("split", &["sep", "maxsplit"], 0, split::<true>),
    pipe("splitlines", &[], 0, |run, of, _| {
        let text = run.str(of)?.replace("\r\n", "\n");
        Ok(Val::List(strings(run, text.split_terminator(is_line_end))?.into()))
    }),
    pipe("startswith", &["prefix"], 1, has_end::<true>),
    pipe("strip", &["chars"], 0, strip::<true, true>),
    pipe("title", &[], 0, |run, of, _| {
        let is_gap = |letter: char| !letter.is_lowercase() && !letter.is_uppercase();
        restring(run, of, |text| text.split_inclusive(is_gap).map(capitalized).collect())
    }),
    pipe("upper", &[], 0, |run, of, _| restring(run, of, str::to_uppercase)),
    pipe("zfill", &["width"], 1, |run, of, given| {
        justify(run, of, &[given[0].clone(), Some(Val::Text("0"))], '=')
    }),
];

const NO_SEPARATOR: &str = "the separator is empty; `| list` gives the characters of a string";

fn is_space(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, '\x1c'..='\x1f')
}

fn is_line_end(letter: char) -> bool {
    matches!(letter, '\n'..='\r' | '\x1c'..='\x1e' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

/// Whether a text has letters of one case, and none of the other.
pub(super) fn is_in_case(text: &str, upper: bool) -> bool {
    text.contains(char::is_uppercase) == upper && text.contains(char::is_lowercase) != upper
}

fn capitalized(text: &str) -> String {
    let (first, rest) = text.split_at(text.ceil_char_boundary(1));
    first.to_uppercase() + &rest.to_lowercase()
}

fn dirname(path: &str) -> String {
    let head = path.trim_end_matches(|letter| letter != '/');
    Some(head.trim_end_matches('/')).filter(|it| !it.is_empty()).unwrap_or(head).to_owned()
}

fn path_join<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    if !of.is_list() || !of.is_true() {
        return restring(run, of, str::to_owned);
    }
    let mut path = String::new();
    for part in run.items(of)?.iter() {
        let part = run.str(part)?;
        if part.starts_with('/') {
            path.clear();
        }
        path.extend([if path.is_empty() || path.ends_with('/') { "" } else { "/" }, part]);
    }
    run.string(&path)
}

pub(super) fn has_end<'v, const START: bool>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    given: Given<'_, 'v>,
) -> Found<'v> {
    let text = run.str(of)?;
    for end in if let Some(Val::Tuple(all)) = &given[0] { all } else { given[0].as_slice() } {
        run.pay(STEP)?;
        let end = run.str(end)?;
        if if START { text.starts_with(end) } else { text.ends_with(end) } {
            return is(true);
        }
    }
    is(false)
}

pub(super) fn find<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let parts = run.str(of)?.split_once(text(run, &given[0], "")?);
    Ok(parts.map_or(Val::Int(-1), |(before, _)| Val::count(before.chars().count())))
}

fn justify<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>, align: char) -> Found<'v> {
    let fill = text(run, &given[1], " ")?.parse().map_err(|_| wrong("fill with one character"))?;
    let body = run.str(of)?;
    let filled = padded(run, body, size(&given[0], 0)?, fill, align)?;
    run.string(&filled)
}

fn strip<'v, const START: bool, const END: bool>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    given: Given<'_, 'v>,
) -> Found<'v> {
    let text = run.str(of)?;
    let letters = present(&given[0]).map(|letters| run.str(letters)).transpose()?;
    run.pay(text.len().saturating_mul(letters.map_or(0, str::len)))?;
    let goes = |letter| letters.map_or(is_space(letter), |letters| letters.contains(letter));
    run.string(
        text.trim_start_matches(|it| START && goes(it)).trim_end_matches(|it| END && goes(it)),
    )
}

fn replace<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let text = run.spelt(of)?;
    let old = run.spelt(&or_none(&given[0]))?.into_owned();
    let new = run.spelt(&or_none(&given[1]))?.into_owned();
    let most = usize::try_from(whole(&given[2], -1)?).unwrap_or(usize::MAX);
    let added = text.matches(&old).take(most).count().saturating_mul(new.len() + STEP / 2);
    run.made(added.saturating_add(text.len()), || text.replacen(&old, &new, most))
}

fn split<'v, const FORWARD: bool>(
    run: &mut Run<'v>,
    of: &Val<'v>,
    given: Given<'_, 'v>,
) -> Found<'v> {
    let mut rest = run.str(of)?;
    let separator = present(&given[0]).map(|separator| run.str(separator)).transpose()?;
    let cuts = usize::try_from(whole(&given[1], -1)?).unwrap_or(rest.len()).min(rest.len());
    let mut parts = match separator {
        Some("") => return Err(wrong(NO_SEPARATOR)),
        Some(separator) if FORWARD => strings(run, rest.splitn(cuts + 1, separator))?,
        Some(separator) => strings(run, rest.rsplitn(cuts + 1, separator))?,
        None => {
            let words = (0..=cuts).map_while(|done| {
                let is_gap = |letter| done < cuts && is_space(letter);
                let word;
                if FORWARD {
                    rest = rest.trim_start_matches(is_space);
                    (word, rest) = rest.split_once(is_gap).unwrap_or((rest, ""));
                } else {
                    rest = rest.trim_end_matches(is_space);
                    (rest, word) = rest.rsplit_once(is_gap).unwrap_or(("", rest));
                }
                Some(word).filter(|word| !word.is_empty())
            });
            strings(run, words)?
        }
    };
    if !FORWARD {
        parts.reverse();
    }
    Ok(Val::List(parts.into()))
}

fn indent<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let margin = match given[0].as_ref().and_then(Val::as_str) {
        Some(_) => text(run, &given[0], "")?.to_owned(),
        None => padded(run, "", size(&given[0], 4)?, ' ', '<')?,
    };
    let first = flag(run, &given[1], false)?;
    let blank = flag(run, &given[2], false)?;
    let body = format!("{}\n", run.str(of)?).replace("\r\n", "\n");
    let mut out = String::new();
    for (at, line) in body.split_terminator(is_line_end).enumerate() {
        run.pay(STEP + 2 * margin.len())?;
        let moves = if at == 0 { first } else { blank || !line.is_empty() };
        out.extend([if at == 0 { "" } else { "\n" }, if moves { &margin } else { "" }, line]);
    }
    run.string(&out)
}

const COMMENT: &[&str] = &[
    "style",
    "decoration",
    "beginning",
    "end",
    "prefix",
    "postfix",
    "prefix_count",
    "postfix_count",
    "newline",
];

fn comment<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let [opening, mark, closing] = match text(run, &given[0], "plain")? {
        "plain" => ["", "# ", ""],
        "erlang" => ["", "% ", ""],
        "c" => ["", "// ", ""],
        "cblock" => ["/*", " * ", " */"],
        "xml" => ["<!--", " - ", "-->"],
        _ => return Err(wrong("unknown style of `comment`; write `comment(decoration='; ')`")),
    };
    let mark = text(run, &given[1], mark)?;
    let opening = text(run, &given[2], opening)?;
    let closing = text(run, &given[3], closing)?;
    let above = text(run, &given[4], mark.trim_end())?;
    let below = text(run, &given[5], mark.trim_end())?;
    let newline = text(run, &given[8], "\n")?;
    if mark.contains(newline) {
        return Err(wrong("the `decoration` has a line break; move that to `prefix`"));
    }
    let mut lines = Vec::new();
    let mut add = |run: &mut Run<'v>, line: &str, times: usize| {
        run.pay(times.saturating_mul(2 * (STEP + line.len() + newline.len())))?;
        lines.extend(std::iter::repeat_n(line.to_owned(), times));
        Ok(())
    };
    add(run, opening, usize::from(!opening.is_empty()))?;
    let times = if above.is_empty() { 0 } else { size(&given[6], 1)? };
    add(run, if above == newline { "" } else { above }, times)?;
    let mut body = run.str(of)?.split(newline).peekable();
    while let Some(line) = body.next() {
        let line = format!("{mark}{line}");
        // Only the last line keeps the spaces of a mark at its end.
        let is_cut = line.ends_with(mark) && body.peek().is_some();
        let spaces = if is_cut { mark.len() - mark.trim_end().len() } else { 0 };
        add(run, &line[..line.len() - spaces], 1)?;
        run.pay(spaces)?;
    }
    add(run, below, size(&given[7], 1)?)?;
    add(run, closing, usize::from(!closing.is_empty()))?;
    run.string(&lines.join(newline))
}
