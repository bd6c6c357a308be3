//! The formats of `fmt.printf`.

use super::Row;
use crate::mcl::fault::{Fault, Outcome};
use crate::mcl::syntax::Type;
use crate::mcl::value::{BYTES_MAX, Value};
use quorate_base::ident::counted;

/// How many `%` a format can have.
const VERBS_MAX: usize = 100_000;

pub(super) const ROWS: &[Row] = &[("fmt.printf", "(str) str", |_, args| {
    filled(args[0].text()?, &args[1..], |_, value| value.to_string())
})];

/// Each text of a format, with the letter of the verb after it.
fn parts(mut format: &str) -> Outcome<Vec<(&str, Option<char>)>> {
    let mut all = Vec::new();
    while let Some((text, rest)) = format.split_once('%') {
        all.push(match rest.chars().next() {
            _ if all.len() > VERBS_MAX => return Err(Fault::too_much()),
            Some('%') => (&format[..=text.len()], None),
            Some(verb @ ('s' | 'q' | 'd' | 'f' | 't' | 'v')) => (text, Some(verb)),
            _ => {
                let help =
                    "write %s, %q, %d, %f, %t, %v or %%; for a width, use `strings.left_pad`";
                return Err(Fault::fatal("a `%` in this format is not supported", help));
            }
        });
        format = &rest[1..];
    }
    all.push((format, None));
    Ok(all)
}

/// The type of each value. `None` is any type.
pub(in crate::mcl) fn types(format: &str) -> Outcome<Vec<Option<Type>>> {
    let of_verb = |verb| match verb {
        's' | 'q' => Some(Type::Str),
        'd' => Some(Type::Int),
        'f' => Some(Type::Float),
        't' => Some(Type::Bool),
        _ => None,
    };
    Ok(parts(format)?.into_iter().filter_map(|(_, verb)| verb).map(of_verb).collect())
}

/// `print` handles `%f` and `%v`, which differ in templates.
pub(super) fn filled(format: &str, values: &[Value], print: fn(char, &Value) -> String) -> Outcome {
    let parts = parts(format)?;
    let wanted = parts.iter().filter(|(_, verb)| verb.is_some()).count();
    if wanted != values.len() {
        return Err(miscounted(wanted, values.len()));
    }
    let mut values = values.iter();
    let mut all = String::new();
    for (text, verb) in parts {
        all += text;
        let Some((verb, value)) = verb.and_then(|verb| Some((verb, values.next()?))) else {
            continue;
        };
        match verb {
            _ if all.len() > BYTES_MAX => return Err(Fault::too_much()),
            's' => all += value.text()?,
            'q' => all += &value.text().map(|_| format!("{value:#}"))?,
            'd' => all += &value.int()?.to_string(),
            't' => all += &value.bool()?.to_string(),
            'f' => all += &value.float().map(|_| print(verb, value))?,
            _ => all += &print(verb, value),
        }
    }
    Ok(all.into())
}

pub(in crate::mcl) fn miscounted(wanted: usize, given: usize) -> Fault {
    let message = format!("the format needs {}, but gets {given}", counted(wanted, "value"));
    Fault::fatal(message, "pass one value for each `%`, and write `%%` for the sign")
}
