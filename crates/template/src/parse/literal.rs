//! Reads the constants of a template.

use minijinja::machinery::{Token, ast, parse_expr, tokenize};
use minijinja::value::ValueKind;

use crate::value::Float;
use crate::vars::Val;
use crate::{CompileError, Dialect, Dict, Value};

/// Converts a constant, or a list or a map of constants.
pub(super) fn value(expr: &ast::Expr<'_>, dialect: Dialect) -> Result<Value, CompileError> {
    let is_new = dialect == Dialect::Site3;
    let inner = |expr| value(expr, dialect);
    Ok(match expr {
        ast::Expr::Const(of) => match of.value.kind() {
            ValueKind::Bool => Value::Bool(of.value.is_true()),
            ValueKind::String => of.value.as_str().unwrap_or_default().into(),
            ValueKind::None if is_new => Value::None,
            _ if is_new && of.value.is_integer() => Value::Int(of.value.as_i64().ok_or(TOO_LARGE)?),
            _ if is_new => {
                let number = f64::try_from(of.value.clone()).ok().filter(|it| it.is_finite());
                Value::Float(Float(number.ok_or(TOO_LARGE)?))
            }
            _ => {
                let why = "a constant must be text, a whole number or a boolean";
                Value::Int(of.value.as_i64().ok_or(why)?)
            }
        },
        ast::Expr::List(of) => Value::List(of.items.iter().map(inner).collect::<Result<_, _>>()?),
        ast::Expr::Tuple(of) => Value::List(of.items.iter().map(inner).collect::<Result<_, _>>()?),
        ast::Expr::Map(of) => {
            let entries = of.keys.iter().zip(&of.values).map(|(key, of)| match inner(key)? {
                key @ Value::Str(_) => Ok((key, inner(of)?)),
                key if is_new && Val::from(&key).scalar().is_some() => Ok((key, inner(of)?)),
                _ => Err("the keys of a map must be text".into()),
            });
            let map = entries.collect::<Result<Dict, CompileError>>()?;
            Value::Map(if is_new { map } else { map.sorted() })
        }
        ast::Expr::UnaryOp(of) if is_new => match (&of.op, inner(&of.expr)?) {
            (ast::UnaryOpKind::Neg, Value::Int(number)) => Value::Int(-number),
            (ast::UnaryOpKind::Neg, Value::Float(number)) => Value::Float(Float(-number.0)),
            _ => return Err(NO_CONSTANT.into()),
        },
        _ => return Err(NO_CONSTANT.into()),
    })
}

const TOO_LARGE: &str = "the number is too large; put it in quotes";
const NO_CONSTANT: &str = "lists and maps can contain only constants";

/// Reads a text that spells a list or a map in Python.
pub(crate) fn collection(text: &str) -> Option<Value> {
    // Whether a value starts next, and whether it has a sign. No operator may reach the parser,
    // because a long chain of them would overflow the stack.
    let mut starts = true;
    let mut has_sign = false;
    let mut depth = 0;
    for token in tokenize(text, true, Default::default()) {
        let (token, _) = token.ok()?;
        match token {
            Token::BracketOpen | Token::BraceOpen | Token::ParenOpen if starts && depth < 32 => {
                depth += 1;
            }
            Token::BracketClose | Token::BraceClose | Token::ParenClose => {
                depth -= 1;
                starts = false;
            }
            Token::Comma | Token::Colon => starts = true,
            Token::Minus if starts && !has_sign => {}
            Token::Str(_)
            | Token::String(_)
            | Token::Int(_)
            | Token::Float(_)
            | Token::Ident("True" | "False" | "None") => starts = false,
            _ => return None,
        }
        has_sign = matches!(token, Token::Minus);
    }
    value(&parse_expr(text).ok()?, Dialect::Site3).ok()
}

/// Reads one or more quoted strings with Python's escapes, which differ from minijinja's.
pub(super) fn string(source: &str, keeps_backslashes: bool) -> Option<String> {
    let mut text = String::new();
    let mut quote = None;
    let mut rest = source.chars();
    while let Some(next) = rest.next() {
        match next {
            '\'' | '"' if quote.is_none() => quote = Some(next),
            _ if quote.is_none() || quote == Some(next) => quote = None,
            '\\' if keeps_backslashes => text.extend([next, rest.next()?]),
            '\\' => rest = escape(rest.as_str(), &mut text)?.chars(),
            _ => text.push(next),
        }
    }
    Some(text)
}

/// Adds the character that follows a backslash, and returns the rest of the source.
fn escape<'s>(source: &'s str, text: &mut String) -> Option<&'s str> {
    let octal = source.bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
    let (digits, radix) = match source.chars().next()? {
        'x' => (1..3, 16),
        'u' => (1..5, 16),
        'U' => (1..9, 16),
        '0'..='7' => (0..octal, 8),
        'N' => return None,
        '\n' => return source.get(1..),
        other => {
            let known = control(other).or(matches!(other, '\'' | '"').then_some(other));
            text.push(known.unwrap_or('\\'));
            return source.get(usize::from(known.is_some())..);
        }
    };
    text.push(char::from_u32(u32::from_str_radix(source.get(digits.clone())?, radix).ok()?)?);
    source.get(digits.end..)
}

/// The character that a backslash before `letter` stands for.
pub(crate) fn control(letter: char) -> Option<char> {
    "\x07\x08\x0c\n\r\t\x0b\\".chars().nth("abfnrtv\\".find(letter)?)
}
