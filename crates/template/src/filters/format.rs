//! Python's two ways to format values: `'%5d' % n` and `'{:5d}'.format(n)`.

use super::numbers::truncated;
use super::{further, or_none};
use crate::TemplateError;
use crate::eval::{Found, Run, SLOW, STEP, wrong};
use crate::pipes::{Given, Pipe, pipe};
use crate::value::with_long_exponent;
use crate::vars::Val;

pub(super) static FILTERS: &[Pipe] = &[pipe("format", &["*", "**"], 0, |run, of, given| {
    percent(run, of, &given[1].clone().unwrap_or_else(|| Val::Tuple(further(&given[0]).into())))
})];

pub(super) static METHODS: &[Pipe] = &[pipe("format", &["*", "**"], 0, braces)];

/// The most digits after the point.
const PRECISION_MAX: usize = 300;

/// How one value is printed.
#[derive(Default)]
struct Layout {
    fill: Option<char>,
    align: Option<char>,
    /// The sign of a number that is not negative.
    sign: Option<char>,
    width: usize,
    precision: Option<usize>,
}

fn unsupported() -> TemplateError {
    wrong("this format is not supported; use a width, a precision and one of s, d, f, e, g, x, o")
}

fn unfit() -> TemplateError {
    wrong("the values do not fit the format; give one value for each placeholder")
}

/// Takes the first character, if it is among `letters`.
fn take(rest: &mut &str, letters: &str) -> Option<char> {
    let first = rest.chars().next().filter(|first| letters.contains(*first))?;
    *rest = &rest[first.len_utf8()..];
    Some(first)
}

fn take_number(rest: &mut &str) -> usize {
    let digits = std::iter::from_fn(|| take(rest, "0123456789")?.to_digit(10));
    digits.fold(0, |sum: usize, digit| sum.saturating_mul(10).saturating_add(digit as usize))
}

/// Fills a text up to a width. The alignment `=` puts the filling after the sign.
pub(super) fn padded(
    run: &mut Run<'_>,
    mut text: &str,
    width: usize,
    fill: char,
    align: char,
) -> Result<String, TemplateError> {
    run.pay(width.saturating_mul(2 * SLOW).saturating_add(STEP + 2 * text.len()))?;
    let room = width.saturating_sub(text.chars().count());
    let left = match align {
        '<' => 0,
        '^' => room / 2,
        _ => room,
    };
    let sign = take(&mut text, if align == '=' { "+- " } else { "" });
    let filling = |count| std::iter::repeat_n(fill, count);
    Ok(sign
        .into_iter()
        .chain(filling(left))
        .chain(text.chars())
        .chain(filling(room - left))
        .collect())
}

/// The format `g`: a number of significant digits, without zeros at the end.
fn general(number: f64, digits: usize) -> String {
    let scientific = format!("{number:.0$e}", digits - 1);
    let (start, power) = scientific.split_once('e').unwrap_or_default();
    let short = |text: &str| {
        text.trim_end_matches(|it| it == '0' && text.contains('.')).trim_end_matches('.').to_owned()
    };
    let small = power.parse::<isize>().ok().filter(|power| *power >= -4);
    match small.and_then(|power| (digits - 1).checked_add_signed(-power)) {
        Some(decimals) => short(&format!("{number:.decimals$}")),
        None => with_long_exponent(format!("{}e{power}", short(start))),
    }
}

impl Layout {
    fn read_sizes(&mut self, rest: &mut &str) {
        self.width = take_number(rest);
        self.precision = take(rest, ".").map(|_| take_number(rest));
    }

    fn text(&self, run: &mut Run<'_>, text: &str) -> Result<String, TemplateError> {
        let text: String = text.chars().take(self.precision.unwrap_or(usize::MAX)).collect();
        padded(run, &text, self.width, self.fill.unwrap_or(' '), self.align.unwrap_or('<'))
    }

    fn number<'v>(
        &self,
        run: &mut Run<'v>,
        value: &Val<'v>,
        kind: Option<char>,
    ) -> Result<String, TemplateError> {
        let number = value.number()?.fraction();
        let least = self.precision.unwrap_or(0);
        let decimals = self.precision.unwrap_or(6);
        let whole = || value.whole().map(i64::unsigned_abs);
        let digits = match kind {
            _ if least > PRECISION_MAX => return Err(unsupported()),
            Some('d') => format!("{:0least$}", whole()?),
            Some('x') => format!("{:0least$x}", whole()?),
            Some('X') => format!("{:0least$X}", whole()?),
            Some('o') => format!("{:0least$o}", whole()?),
            Some('f') => format!("{:.decimals$}", number.abs()),
            Some('e') => with_long_exponent(format!("{:.decimals$e}", number.abs())),
            Some('g') => general(number.abs(), decimals.max(1)),
            None if self.precision.is_none() => match whole() {
                Ok(whole) => whole.to_string(),
                Err(_) => run.literal(&Val::Float(number.abs()))?,
            },
            _ => return Err(unsupported()),
        };
        run.pay(digits.len() * STEP)?;
        let sign = if number.is_sign_negative() { Some('-') } else { self.sign };
        let align = self.align.unwrap_or(if self.fill == Some('0') { '=' } else { '>' });
        padded(
            run,
            &(String::from_iter(sign) + &digits),
            self.width,
            self.fill.unwrap_or(' '),
            align,
        )
    }
}

pub(crate) fn percent<'v>(run: &mut Run<'v>, of: &Val<'v>, values: &Val<'v>) -> Found<'v> {
    let source = run.spelt(of)?;
    let mut rest = &*source;
    let (mut unused, must_use) = match values {
        Val::Tuple(all) => (all.iter(), true),
        single => (std::slice::from_ref(single).iter(), !single.is_map() && !single.is_list()),
    };
    let mut out = String::new();
    while let Some((before, after)) = rest.split_once('%') {
        out += before;
        rest = after;
        if let Some(sign) = take(&mut rest, "%") {
            out.push(sign);
            continue;
        }
        let value = match rest.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
            Some((key, after)) => {
                rest = after;
                run.lookup(values, &Val::Text(key))?
            }
            None => unused.next().cloned(),
        };
        let value = value.ok_or_else(unfit)?;
        let flags: String = std::iter::from_fn(|| take(&mut rest, "-+ 0")).collect();
        let mut layout =
            Layout { sign: "+ ".chars().find(|it| flags.contains(*it)), ..Layout::default() };
        layout.read_sizes(&mut rest);
        let kind = take(&mut rest, "srdiuxXofeg").ok_or_else(unsupported)?;
        match kind {
            _ if flags.contains('-') => layout.align = Some('<'),
            's' | 'r' => layout.align = Some('>'),
            _ => layout.fill = flags.contains('0').then_some('0'),
        }
        out += &match kind {
            's' => run.spelt(&value).and_then(|text| layout.text(run, &text)),
            'r' => run.literal(&value).and_then(|text| layout.text(run, &text)),
            'd' | 'i' | 'u' => {
                layout.number(run, &Val::Int(truncated(value.number()?)?), Some('d'))
            }
            _ => layout.number(run, &value, Some(kind)),
        }?;
    }
    if must_use && unused.len() > 0 { Err(unfit()) } else { run.string(&(out + rest)) }
}

fn braces<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let mut rest = run.str(of)?;
    let mut unused = further(&given[0]).iter();
    let mut out = String::new();
    while let Some(at) = rest.find(['{', '}']) {
        out += &rest[..at];
        let brace = &rest[at..=at];
        rest = &rest[at + 1..];
        if let Some(brace) = take(&mut rest, brace) {
            out.push(brace);
            continue;
        }
        let field;
        (field, rest) = rest.split_once('}').filter(|_| brace == "{").ok_or_else(unsupported)?;
        let (name, layout) = field.split_once(':').unwrap_or((field, ""));
        let value = match name.parse::<usize>() {
            _ if name.contains(['!', '.', '[']) => return Err(unsupported()),
            _ if name.is_empty() => unused.next().cloned(),
            Ok(at) => further(&given[0]).get(at).cloned(),
            Err(_) => run.lookup(&or_none(&given[1]), &Val::Text(name))?,
        };
        out += &laid_out(run, &value.ok_or_else(unfit)?, layout)?;
    }
    run.string(&(out + rest))
}

/// Prints a value as the part after the colon in `{:>5}` says.
fn laid_out<'v>(
    run: &mut Run<'v>,
    value: &Val<'v>,
    mut rest: &str,
) -> Result<String, TemplateError> {
    let mut layout = Layout::default();
    if rest.is_empty() {
        return run.spelt(value).and_then(|text| layout.text(run, &text));
    }
    if rest.chars().nth(1).is_some_and(|second| "<>^=".contains(second)) {
        let any = rest;
        layout.fill = take(&mut rest, any);
    }
    layout.align = take(&mut rest, "<>^=");
    layout.sign = take(&mut rest, "+ ");
    layout.fill = layout.fill.or(take(&mut rest, "0"));
    layout.read_sizes(&mut rest);
    match (take(&mut rest, "sdxXofeg"), value.as_str()) {
        _ if !rest.is_empty() => Err(unsupported()),
        (None | Some('s'), Some(text)) => layout.text(run, text),
        (kind, _) => layout.number(run, value, kind),
    }
}
