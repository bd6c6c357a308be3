//! Compiles an expression or a template to the few operations that [`crate::matching::eval`]
//! supports.
//!
//! The `minijinja` crate parses the text. This module rejects unknown variables, and any Jinja
//! feature that is not needed in a collect rule. It also rejects source text that is too long or
//! could overflow the stack.

use std::collections::BTreeMap;
use std::fmt;

use minijinja::machinery::{Token, ast, parse, parse_expr, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::ValueKind;
use minijinja::{Error, ErrorKind};

use super::filters::{PIPES, Pipe};
use super::{lint, short};
use crate::matching::{AtLine, CompileError, Scope};
use crate::spec::Value;

/// The maximum number of names, constants and operators in an expression. This maximum also limits
/// how deeply an expression can be nested.
const TOKENS_MAX: usize = 256;
/// The maximum allowed length of a template's source text, in bytes.
const SOURCE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of statements `{% … %}` in a template. This maximum also limits how deeply
/// statements can be nested.
const STATEMENTS_MAX: usize = 128;

/// A part of a template, with the line on which it starts.
pub(crate) type Line = (usize, Part);

/// A part of a template.
#[derive(Clone, Debug)]
pub(crate) enum Part {
    /// Fixed text.
    Text(String),
    /// `{{ … }}`
    Put(Expr),
    /// `{% if %}` with its condition, its content, and the content after `else`.
    If(Expr, Vec<Line>, Vec<Line>),
    /// `{% set %}`
    Set(String, Expr),
    /// `{% for %}`
    For(Box<Loop>),
}

/// A loop.
#[derive(Clone, Debug)]
pub(crate) struct Loop {
    pub(crate) name: String,
    pub(crate) list: Expr,
    /// The condition that selects the items to loop over. `None` means all items.
    pub(crate) filter: Option<Expr>,
    pub(crate) body: Vec<Line>,
    /// The `else` block, rendered if the loop has no items.
    pub(crate) none: Vec<Line>,
}

/// An expression.
#[derive(Clone, Debug)]
pub(crate) enum Expr {
    Is(Value),
    Name(String),
    /// `a.b` and `a[b]`
    Item(Box<[Expr; 2]>),
    Not(Box<Expr>),
    /// `b if a else c`
    If(Box<[Expr; 3]>),
    Both(Op, Box<[Expr; 2]>),
    /// `a is defined`
    Defined(Box<Expr>),
    /// `a|default(b)`
    Default(Box<[Expr; 2]>),
    Pipe(&'static Pipe, Box<Expr>, Vec<Option<Expr>>),
}

/// An operation on two values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    And,
    Or,
    Equal,
    Less,
    In,
    StartingWith,
    EndingWith,
    Join,
    Plus,
    Minus,
    Times,
    Over,
    Rest,
}

impl Op {
    /// The operation for the Jinja test with this name, such as `startingwith`.
    pub(crate) fn test(name: &str) -> Option<Self> {
        match name {
            "in" => Some(Op::In),
            "startingwith" => Some(Op::StartingWith),
            "endingwith" => Some(Op::EndingWith),
            _ => None,
        }
    }
}

/// Prints a variable name or a lookup (`a.b`, `a[0]`) in template syntax. For a lookup such as
/// `(a | first).b`, prints only the key `b`. Prints `…` for any other expression.
impl fmt::Display for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Expr::Name(name) => f.write_str(name),
            Expr::Item(of) => match &**of {
                [of @ (Expr::Name(_) | Expr::Item(_)), Expr::Is(Value::Str(key))] => {
                    write!(f, "{of}.{key}")
                }
                [_, Expr::Is(Value::Str(key))] => f.write_str(key),
                [of, Expr::Is(Value::Int(index))] => write!(f, "{of}[{index}]"),
                [of, index] => write!(f, "{of}[{index}]"),
            },
            _ => f.write_str("…"),
        }
    }
}

/// Compiles a template into its parts.
pub(crate) fn template(source: &str, scope: Scope) -> Result<Vec<Line>, AtLine<CompileError>> {
    let unclosed = measure(source, false)?;
    let all = parse(source, "", syntax()).map_err(|error| {
        // The parser notices a missing `endif` only at the end of the text.
        let line = error.line().unwrap_or(1);
        let opened = unclosed.filter(|unclosed| line >= unclosed.last_line);
        AtLine { line: opened.map_or(line, |opened| opened.line), error: wrong(&error).into() }
    })?;
    let mut reader = Reader::new(scope);
    let parts = match &all {
        ast::Stmt::Template(all) => reader.parts(&all.children),
        _ => Err(NO_STATEMENT.into()),
    };
    let parts = parts.map_err(|error| AtLine { line: reader.line, error })?;
    reader.check_names(&parts, scope)?;
    Ok(parts)
}

/// Compiles a single expression.
pub(crate) fn expression(source: &str, scope: Scope) -> Result<Expr, CompileError> {
    if source.trim_start().starts_with("{{") {
        return Err("expected an expression, not a template; remove `{{` and `}}`".into());
    }
    measure(source, true).map_err(|found| found.error)?;
    let mut reader = Reader::new(scope);
    let expr = reader.expr(&parse_expr(source).map_err(|error| wrong(&error))?)?;
    if reader.has_unknown {
        reader.check_names(&[(1, Part::Put(expr.clone()))], scope).map_err(|found| found.error)?;
    }
    Ok(expr)
}

fn syntax() -> SyntaxConfig {
    let built = SyntaxConfig::builder().keep_trailing_newline(true).build();
    built.unwrap_or_default()
}

/// An `if` or `for` without its end.
#[derive(Clone, Copy)]
struct Unclosed {
    line: usize,
    /// The line on which the last token of the text starts.
    last_line: usize,
}

/// Rejects texts that are too long, before they are parsed. Returns the innermost statement that
/// has no end.
fn measure(source: &str, alone: bool) -> Result<Option<Unclosed>, AtLine<CompileError>> {
    let at = |line: usize, why: String| AtLine { line, error: CompileError::Other(why) };
    if source.len() > SOURCE_BYTES_MAX {
        return Err(at(1, format!("a template may have at most {SOURCE_BYTES_MAX} bytes")));
    }
    let (mut tokens, mut statements, mut open) = (0, 0, Vec::new());
    // The tokenizer reports an unclosed comment or string at the end of the text. `line` is where
    // the current tag starts instead.
    let (mut line, mut last_line, mut is_keyword) = (1, 1, false);
    for token in tokenize(source, alone, syntax()) {
        let (token, span) = token.map_err(|error| at(line, wrong(&error)))?;
        last_line = span.start_line.into();
        match token {
            Token::TemplateData(_) => (tokens, line) = (0, span.end_line.into()),
            Token::VariableStart => (tokens, line) = (0, last_line),
            Token::BlockStart => (tokens, statements, line) = (0, statements + 1, last_line),
            Token::VariableEnd | Token::BlockEnd => (tokens, line) = (tokens + 1, last_line),
            _ => tokens += 1,
        }
        match token {
            Token::Ident("if" | "for") if is_keyword => open.push(line),
            Token::Ident(word) if is_keyword && word.starts_with("end") => drop(open.pop()),
            _ => {}
        }
        is_keyword = matches!(token, Token::BlockStart);
        if tokens > TOKENS_MAX {
            return Err(at(line, format!("an expression may have at most {TOKENS_MAX} tokens")));
        }
        if statements > STATEMENTS_MAX {
            let why = format!("a template may have at most {STATEMENTS_MAX} statements");
            return Err(at(line, why));
        }
    }
    Ok(open.pop().map(|line| Unclosed { line, last_line }))
}

fn wrong(error: &Error) -> String {
    let detail = error.detail().map_or_else(|| error.kind().to_string(), short);
    match error.kind() {
        ErrorKind::SyntaxError => format!("not a valid template: {detail}"),
        _ => detail,
    }
}

const NO_STATEMENT: &str = "only the statements `if`, `for` and `set` are supported";

/// Reads statements and expressions.
struct Reader<'s> {
    names: Vec<&'s str>,
    /// Whether a name was used that is not in `names`.
    has_unknown: bool,
    /// The line of the statement or expression that is being read.
    line: usize,
}

impl<'s> Reader<'s> {
    fn new(scope: Scope) -> Self {
        Reader { names: scope.names().to_vec(), has_unknown: false, line: 1 }
    }

    /// Rejects an unknown variable, unless `default` or `is defined` guards it.
    fn check_names(&self, parts: &[Line], scope: Scope) -> Result<(), AtLine<CompileError>> {
        let unknown = self.has_unknown.then(|| lint::unknown_variable(parts, scope)).flatten();
        unknown.map_or(Ok(()), Err)
    }

    fn parts(&mut self, all: &[ast::Stmt<'s>]) -> Result<Vec<Line>, CompileError> {
        let read = |part: &ast::Stmt<'s>| {
            self.line = line_of(part).unwrap_or(self.line);
            Ok((self.line, self.part(part)?))
        };
        all.iter().map(read).collect()
    }

    fn part(&mut self, part: &ast::Stmt<'s>) -> Result<Part, CompileError> {
        Ok(match part {
            ast::Stmt::EmitRaw(text) => Part::Text(text.raw.to_owned()),
            ast::Stmt::EmitExpr(put) => Part::Put(self.expr(&put.expr)?),
            ast::Stmt::IfCond(one) => Part::If(
                self.expr(&one.expr)?,
                self.parts(&one.true_body)?,
                self.parts(&one.false_body)?,
            ),
            ast::Stmt::Set(set) => {
                let value = self.expr(&set.expr)?;
                Part::Set(self.declare(&set.target)?, value)
            }
            ast::Stmt::ForLoop(all) if !all.recursive => {
                let (list, outer) = (self.expr(&all.iter)?, self.names.len());
                let name = self.declare(&all.target)?;
                let filter = all.filter_expr.as_ref().map(|one| self.expr(one)).transpose()?;
                self.names.push("loop");
                let body = self.parts(&all.body)?;
                self.names.truncate(outer);
                let none = self.parts(&all.else_body)?;
                Part::For(Box::new(Loop { name, list, filter, body, none }))
            }
            _ => return Err(NO_STATEMENT.into()),
        })
    }

    fn declare(&mut self, target: &ast::Expr<'s>) -> Result<String, String> {
        let ast::Expr::Var(name) = target else {
            return Err("`for` and `set` can assign only one variable".to_owned());
        };
        self.names.push(name.id);
        Ok(name.id.to_owned())
    }

    fn two(
        &mut self,
        a: &ast::Expr<'s>,
        b: &ast::Expr<'s>,
    ) -> Result<Box<[Expr; 2]>, CompileError> {
        Ok(Box::new([self.expr(a)?, self.expr(b)?]))
    }

    fn expr(&mut self, expr: &ast::Expr<'s>) -> Result<Expr, CompileError> {
        let text = |text: &str| Expr::Is(Value::Str(text.to_owned()));
        Ok(match expr {
            ast::Expr::Var(name) => {
                self.has_unknown |= !self.names.contains(&name.id);
                Expr::Name(name.id.to_owned())
            }
            ast::Expr::GetAttr(of) => Expr::Item(Box::new([self.expr(&of.expr)?, text(of.name)])),
            ast::Expr::GetItem(of) => Expr::Item(self.two(&of.expr, &of.subscript_expr)?),
            ast::Expr::UnaryOp(of) => match of.op {
                ast::UnaryOpKind::Not => Expr::Not(Box::new(self.expr(&of.expr)?)),
                ast::UnaryOpKind::Neg => {
                    let all = [Expr::Is(Value::Int(0)), self.expr(&of.expr)?];
                    Expr::Both(Op::Minus, Box::new(all))
                }
            },
            ast::Expr::BinOp(of) => self.both(of)?,
            ast::Expr::IfExpr(of) => {
                let none = of.false_expr.as_ref().map(|one| self.expr(one)).transpose()?;
                let (test, then) = (self.expr(&of.test_expr)?, self.expr(&of.true_expr)?);
                Expr::If(Box::new([test, then, none.unwrap_or_else(|| text(""))]))
            }
            ast::Expr::Filter(of) => self.filter(of)?,
            ast::Expr::Test(of) => match (Op::test(of.name), of.args.as_slice()) {
                (Some(op), [ast::CallArg::Pos(other)]) => {
                    Expr::Both(op, self.two(&of.expr, other)?)
                }
                (None, []) if of.name == "defined" => Expr::Defined(Box::new(self.expr(&of.expr)?)),
                _ => {
                    let why = format!("unknown test `{}`, or wrong arguments for it", of.name);
                    return Err(why.into());
                }
            },
            ast::Expr::Call(_) => return Err("functions are not supported".into()),
            ast::Expr::Slice(_) => return Err("slices are not supported".into()),
            ast::Expr::Compare(_) => {
                return Err("chained comparisons are not supported; use `and`".into());
            }
            constant => Expr::Is(value(constant)?),
        })
    }

    fn both(&mut self, of: &ast::BinOp<'s>) -> Result<Expr, CompileError> {
        use ast::BinOpKind as Kind;
        let (op, turned, not) = match of.op {
            Kind::ScAnd => (Op::And, false, false),
            Kind::ScOr => (Op::Or, false, false),
            Kind::Eq => (Op::Equal, false, false),
            Kind::Ne => (Op::Equal, false, true),
            Kind::Lt => (Op::Less, false, false),
            Kind::Gte => (Op::Less, false, true),
            Kind::Gt => (Op::Less, true, false),
            Kind::Lte => (Op::Less, true, true),
            Kind::In => (Op::In, false, false),
            Kind::Concat => (Op::Join, false, false),
            Kind::Add => (Op::Plus, false, false),
            Kind::Sub => (Op::Minus, false, false),
            Kind::Mul => (Op::Times, false, false),
            Kind::FloorDiv => (Op::Over, false, false),
            Kind::Rem => (Op::Rest, false, false),
            Kind::Div | Kind::Pow => {
                let text =
                    "the operators `/` and `**` are not supported; use `+`, `-`, `*`, `//` or `%`";
                return Err(text.into());
            }
        };
        let mut all = self.two(&of.left, &of.right)?;
        if turned {
            all.reverse();
        }
        let both = Expr::Both(op, all);
        Ok(if not { Expr::Not(Box::new(both)) } else { both })
    }

    fn filter(&mut self, of: &ast::Filter<'s>) -> Result<Expr, CompileError> {
        let unknown = || format!("unknown filter `{}`", of.name);
        let value = of.expr.as_ref().ok_or_else(unknown)?;
        match (of.name, of.args.as_slice()) {
            ("default", [ast::CallArg::Pos(other)]) => {
                return Ok(Expr::Default(self.two(value, other)?));
            }
            ("default", _) => return Err("the filter `default` takes one value".into()),
            _ => {}
        }
        let filter = PIPES.iter().find(|one| one.name == of.name).ok_or_else(unknown)?;
        let value = self.expr(value)?;
        let mut given = vec![None; filter.takes.len()];
        for (at, one) in of.args.iter().enumerate() {
            let (at, one) = match one {
                ast::CallArg::Pos(one) => (Some(at), one),
                ast::CallArg::Kwarg(name, one) => {
                    (filter.takes.iter().position(|own| own == name), one)
                }
                ast::CallArg::PosSplat(one) | ast::CallArg::KwargSplat(one) => (None, one),
            };
            let place = at.and_then(|at| given.get_mut(at));
            *place.ok_or_else(|| filter.usage())? = Some(self.expr(one)?);
        }
        match given.iter().take(filter.needs).all(Option::is_some) {
            true => Ok(Expr::Pipe(filter, Box::new(value), given)),
            false => Err(filter.usage().into()),
        }
    }
}

/// The line on which a statement starts.
fn line_of(part: &ast::Stmt<'_>) -> Option<usize> {
    let span = match part {
        ast::Stmt::EmitRaw(part) => part.span(),
        ast::Stmt::EmitExpr(part) => part.span(),
        ast::Stmt::IfCond(part) => part.span(),
        ast::Stmt::ForLoop(part) => part.span(),
        ast::Stmt::Set(part) => part.span(),
        ast::Stmt::SetBlock(part) => part.span(),
        ast::Stmt::WithBlock(part) => part.span(),
        ast::Stmt::AutoEscape(part) => part.span(),
        ast::Stmt::FilterBlock(part) => part.span(),
        ast::Stmt::Do(part) => part.span(),
        _ => return None,
    };
    Some(span.start_line.into())
}

/// Converts a literal. List and map literals may contain only constants. If variables were allowed,
/// a template could exhaust memory by repeating `set x = [x, x]`.
fn value(expr: &ast::Expr<'_>) -> Result<Value, String> {
    Ok(match expr {
        ast::Expr::Const(of) => match of.value.kind() {
            ValueKind::Bool => Value::Bool(of.value.is_true()),
            ValueKind::String => Value::Str(of.value.as_str().unwrap_or_default().to_owned()),
            _ => {
                let why = "a constant must be text, a whole number or a boolean";
                Value::Int(of.value.as_i64().ok_or(why)?)
            }
        },
        ast::Expr::List(of) => Value::List(of.items.iter().map(value).collect::<Result<_, _>>()?),
        ast::Expr::Tuple(of) => Value::List(of.items.iter().map(value).collect::<Result<_, _>>()?),
        ast::Expr::Map(of) => {
            let entries = of.keys.iter().zip(&of.values).map(|(key, one)| match value(key)? {
                Value::Str(key) => Ok((key, value(one)?)),
                _ => Err("the keys of a map must be text".to_owned()),
            });
            Value::Map(entries.collect::<Result<BTreeMap<_, _>, String>>()?)
        }
        _ => return Err("lists and maps can contain only constants".to_owned()),
    })
}
