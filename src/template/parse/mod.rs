//! Compiles an expression or a template to the few operations that [`crate::template::eval`]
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

use super::filters::plain::Pipe;
use super::filters::site2::{RANGE, VERSION};
use super::{eval::short, lint};
use crate::diag::nearest;
use crate::spec::Value;
use crate::template::{AtLine, CompileError, Read, Scope};

/// The maximum number of names, constants and operators in an expression. This maximum also limits
/// how deeply an expression can be nested.
const TOKENS_MAX: usize = 256;
/// The maximum allowed length of a template's source text, in bytes.
const SOURCE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of statements `{% … %}` in a template. This maximum also limits how deeply
/// statements can be nested.
const STATEMENTS_MAX: usize = 128;
/// The maximum number of statements in the template of a site.
const SITE_STATEMENTS_MAX: usize = 1024;
/// How deeply the statements of a site's template can be nested.
const NESTING_MAX: usize = 32;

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
    /// The second variable of `for key, value`.
    pub(crate) second: Option<String>,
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
    /// A list with variables in it.
    List(Vec<Expr>),
    /// A map with variables in it.
    Map(Vec<(String, Expr)>),
}

impl Expr {
    /// The expressions directly inside this one.
    pub(crate) fn operands(&self) -> Vec<&Expr> {
        match self {
            Expr::Is(_) | Expr::Name(_) => Vec::new(),
            Expr::Not(of) | Expr::Defined(of) => vec![of],
            Expr::Item(of) | Expr::Both(_, of) | Expr::Default(of) => of.iter().collect(),
            Expr::If(of) => of.iter().collect(),
            Expr::Pipe(_, of, given) => given.iter().flatten().chain([&**of]).collect(),
            Expr::List(items) => items.iter().collect(),
            Expr::Map(entries) => entries.iter().map(|(_, value)| value).collect(),
        }
    }

    /// How many literal keys follow a name, as in `me.facts.ip`. `None` for any other expression.
    fn keys(&self) -> Option<usize> {
        match self {
            Expr::Name(_) => Some(0),
            Expr::Item(of) if matches!(of[1], Expr::Is(Value::Str(_))) => Some(of[0].keys()? + 1),
            _ => None,
        }
    }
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
    let mut reader = Reader::new(Some(scope));
    let parts = read_template(source, &mut reader)?;
    reader.check_names(&parts, scope)?;
    Ok(parts)
}

/// Compiles the template of a site, and lists the names that it reads. With `alone`, the text is a
/// single expression.
pub(crate) fn of_site(source: &str, alone: bool) -> Result<SiteParts, AtLine<CompileError>> {
    let mut reader = Reader::new(None);
    let parts = if alone {
        let expr = read_expression(source, &mut reader);
        vec![(1, Part::Put(expr.map_err(|error| AtLine { line: 1, error })?))]
    } else {
        read_template(source, &mut reader)?
    };
    Ok((parts, reader.reads))
}

type SiteParts = (Vec<Line>, Vec<Read>);

fn read_template<'s>(
    source: &'s str,
    reader: &mut Reader<'s>,
) -> Result<Vec<Line>, AtLine<CompileError>> {
    let unclosed = measure(source, false, reader.is_site)?;
    let all = parse(source, "", syntax(reader.is_site)).map_err(|error| {
        // The parser notices a missing `endif` only at the end of the text.
        let line = error.line().unwrap_or(1);
        let opened = unclosed.filter(|unclosed| line >= unclosed.last_line);
        AtLine { line: opened.map_or(line, |opened| opened.line), error: wrong(&error) }
    })?;
    let parts = match &all {
        ast::Stmt::Template(all) => reader.parts(&all.children),
        _ => Err(NO_STATEMENT.into()),
    };
    parts.map_err(|error| AtLine { line: reader.line, error })
}

/// Compiles a single expression.
pub(crate) fn expression(source: &str, scope: Scope) -> Result<Expr, CompileError> {
    let mut reader = Reader::new(Some(scope));
    let expr = read_expression(source, &mut reader)?;
    if reader.has_unknown {
        reader.check_names(&[(1, Part::Put(expr.clone()))], scope).map_err(|found| found.error)?;
    }
    Ok(expr)
}

fn read_expression<'s>(source: &'s str, reader: &mut Reader<'s>) -> Result<Expr, CompileError> {
    if source.trim_start().starts_with("{{") {
        return Err("expected an expression, not a template; remove `{{` and `}}`".into());
    }
    measure(source, true, reader.is_site).map_err(|found| found.error)?;
    reader.expr(&parse_expr(source).map_err(|error| wrong(&error))?)
}

/// In a site's template, a line with only a statement leaves no output.
fn syntax(is_site: bool) -> SyntaxConfig {
    let mut builder = SyntaxConfig::builder();
    builder.keep_trailing_newline(true).trim_blocks(is_site).lstrip_blocks(is_site);
    builder.build().unwrap_or_default()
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
fn measure(
    source: &str,
    alone: bool,
    is_site: bool,
) -> Result<Option<Unclosed>, AtLine<CompileError>> {
    let at = |line: usize, why: String| AtLine { line, error: CompileError::Other(why) };
    if source.len() > SOURCE_BYTES_MAX {
        return Err(at(1, format!("a template may have at most {SOURCE_BYTES_MAX} bytes")));
    }
    let most = if is_site { SITE_STATEMENTS_MAX } else { STATEMENTS_MAX };
    // `open` has the line of each open statement, and the number of its `elif` branches.
    let (mut tokens, mut statements, mut open) = (0, 0, Vec::<(usize, usize)>::new());
    // The tokenizer reports an unclosed comment or string at the end of the text. `line` is where
    // the current tag starts instead.
    let (mut line, mut last_line, mut is_keyword) = (1, 1, false);
    for token in tokenize(source, alone, syntax(is_site)) {
        let (token, span) = token.map_err(|error| AtLine { line, error: wrong(&error) })?;
        last_line = span.start_line.into();
        match token {
            Token::TemplateData(_) => (tokens, line) = (0, span.end_line.into()),
            Token::VariableStart => (tokens, line) = (0, last_line),
            Token::BlockStart => (tokens, statements, line) = (0, statements + 1, last_line),
            Token::VariableEnd | Token::BlockEnd => (tokens, line) = (tokens + 1, last_line),
            _ => tokens += 1,
        }
        match token {
            Token::Ident("if" | "for") if is_keyword => open.push((line, 0)),
            Token::Ident("elif") if is_keyword => {
                open.last_mut().into_iter().for_each(|it| it.1 += 1)
            }
            Token::Ident(word) if is_keyword && word.starts_with("end") => drop(open.pop()),
            _ => {}
        }
        is_keyword = matches!(token, Token::BlockStart);
        // The shell's `${#name}` would start a comment, and the text up to a `#}` would vanish.
        if is_site
            && matches!(token, Token::TemplateData(text) if text.ends_with('$'))
            && source.get(span.end_offset as usize..).is_some_and(|rest| rest.starts_with("{#"))
        {
            let error = CompileError::Syntax("the `{#` in `${#` starts a comment".to_owned());
            return Err(AtLine { line, error });
        }
        if tokens > TOKENS_MAX {
            return Err(at(line, format!("an expression may have at most {TOKENS_MAX} tokens")));
        }
        if statements > most {
            return Err(at(line, format!("a template may have at most {most} statements")));
        }
        if is_site && open.len() > NESTING_MAX {
            return Err(at(line, format!("statements can be nested only {NESTING_MAX} deep")));
        }
        // The parser nests each `elif` in the one before.
        if open.iter().map(|(_, branches)| branches + 1).sum::<usize>() > STATEMENTS_MAX {
            return Err(at(line, "this `if` has too many branches; use a map".to_owned()));
        }
    }
    Ok(open.pop().map(|(line, _)| Unclosed { line, last_line }))
}

fn wrong(error: &Error) -> CompileError {
    let detail = error.detail().map_or_else(|| error.kind().to_string(), short);
    match error.kind() {
        ErrorKind::SyntaxError => CompileError::Syntax(detail),
        _ => CompileError::Other(detail),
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
    /// Whether the text belongs to a site (`language: 2`).
    is_site: bool,
    /// The names that the template reads but does not set.
    reads: Vec<Read>,
}

impl<'s> Reader<'s> {
    /// Without a scope, reads the template of a site.
    fn new(scope: Option<Scope>) -> Self {
        let names = scope.map(Scope::names).unwrap_or_default().to_vec();
        Reader { names, has_unknown: false, line: 1, is_site: scope.is_none(), reads: Vec::new() }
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
                let name = self.declare(&set.target)?;
                if self.is_site && name == "item" {
                    return Err(reserved(&name).into());
                }
                Part::Set(name, value)
            }
            ast::Stmt::ForLoop(all) if !all.recursive => {
                let (list, outer) = (self.expr(&all.iter)?, self.names.len());
                let (name, second) = match &all.target {
                    ast::Expr::List(pair) if self.is_site && pair.items.len() == 2 => {
                        (self.declare(&pair.items[0])?, Some(self.declare(&pair.items[1])?))
                    }
                    ast::Expr::Tuple(pair) if self.is_site && pair.items.len() == 2 => {
                        (self.declare(&pair.items[0])?, Some(self.declare(&pair.items[1])?))
                    }
                    single => (self.declare(single)?, None),
                };
                let filter = all.filter_expr.as_ref().map(|one| self.expr(one)).transpose()?;
                self.names.push("loop");
                let body = self.parts(&all.body)?;
                self.names.truncate(outer);
                let none = self.parts(&all.else_body)?;
                Part::For(Box::new(Loop { name, second, list, filter, body, none }))
            }
            _ => return Err(NO_STATEMENT.into()),
        })
    }

    fn declare(&mut self, target: &ast::Expr<'s>) -> Result<String, String> {
        let ast::Expr::Var(name) = target else {
            return Err("`for` and `set` can assign only one variable".to_owned());
        };
        // A read of such a name must count as a read of the site, which may be a secret.
        if self.is_site && ["vars", "params", "outputs", "me"].contains(&name.id) {
            return Err(reserved(name.id));
        }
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
                let is_free = !self.names.contains(&name.id);
                self.has_unknown |= is_free;
                if is_free && self.is_site && name.id != "omit" {
                    let offset = name.span().start_offset as usize;
                    let (root, keys) = (name.id.to_owned(), Vec::new());
                    self.reads.push(Read { root, keys, offset, is_only_tested: false });
                }
                Expr::Name(name.id.to_owned())
            }
            ast::Expr::GetAttr(of) => self.item(&of.expr, |_| Ok(text(of.name)))?,
            ast::Expr::GetItem(of) => self.item(&of.expr, |it| it.expr(&of.subscript_expr))?,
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
                (None, []) if of.name == "defined" => self.defined(&of.expr)?,
                (None, []) if of.name == "undefined" && self.is_site => {
                    Expr::Not(Box::new(self.defined(&of.expr)?))
                }
                (None, args) if of.name == "version" && self.is_site => {
                    self.piped(&VERSION, &of.expr, args)?
                }
                _ => {
                    let why = format!("unknown test `{}`, or wrong arguments for it", of.name);
                    return Err(why.into());
                }
            },
            ast::Expr::Call(call) if self.is_site => self.call(call)?,
            ast::Expr::Call(_) => return Err("functions are not supported".into()),
            ast::Expr::Slice(_) => return Err("slices are not supported".into()),
            ast::Expr::Compare(_) => {
                return Err("chained comparisons are not supported; use `and`".into());
            }
            other => match (value(other), other) {
                (Err(_), ast::Expr::List(of)) if self.is_site => self.list(&of.items)?,
                (Err(_), ast::Expr::Tuple(of)) if self.is_site => self.list(&of.items)?,
                (Err(_), ast::Expr::Map(of)) if self.is_site => {
                    let entries =
                        of.keys.iter().zip(&of.values).map(|(key, of)| match value(key) {
                            Ok(Value::Str(key)) => Ok((key, self.expr(of)?)),
                            _ => Err("the keys of a map must be fixed texts in quotes".into()),
                        });
                    Expr::Map(entries.collect::<Result<_, CompileError>>()?)
                }
                (constant, _) => Expr::Is(constant?),
            },
        })
    }

    fn defined(&mut self, of: &ast::Expr<'s>) -> Result<Expr, CompileError> {
        let first = self.reads.len();
        let of = self.expr(of)?;
        if let Some(read) = self.reads.get_mut(first) {
            read.is_only_tested = of.keys() == Some(1);
        }
        Ok(Expr::Defined(Box::new(of)))
    }

    fn list(&mut self, items: &[ast::Expr<'s>]) -> Result<Expr, CompileError> {
        items.iter().map(|item| self.expr(item)).collect::<Result<_, _>>().map(Expr::List)
    }

    /// Reads `a.b` or `a[b]`. A literal key also extends the name that the template reads.
    fn item(
        &mut self,
        of: &ast::Expr<'s>,
        key: impl FnOnce(&mut Self) -> Result<Expr, CompileError>,
    ) -> Result<Expr, CompileError> {
        let first = self.reads.len();
        let of = self.expr(of)?;
        let key = key(self)?;
        if let (Some(read), Expr::Is(Value::Str(key))) = (self.reads.get_mut(first), &key)
            && of.keys().is_some()
        {
            read.keys.push(key.clone());
        }
        Ok(Expr::Item(Box::new([of, key])))
    }

    /// Reads `range(…)`, or a method that does the same as a filter.
    fn call(&mut self, call: &ast::Call<'s>) -> Result<Expr, CompileError> {
        match (&call.expr, call.args.as_slice()) {
            (ast::Expr::Var(name), [ast::CallArg::Pos(first), rest @ ..]) if name.id == "range" => {
                self.piped(&RANGE, first, rest)
            }
            (ast::Expr::GetAttr(of), args) => match (of.name, Pipe::find(of.name, true)) {
                ("items" | "keys" | "values" | "split", Some(pipe)) => {
                    self.piped(pipe, &of.expr, args)
                }
                (name, pipe) => {
                    let help = match (name, pipe) {
                        (_, Some(_)) => format!("; write `| {name}`"),
                        ("strip", _) => "; write `| trim`".to_owned(),
                        ("get", _) => "; write `[KEY] | default(VALUE)`".to_owned(),
                        ("startswith", _) => "; write `is startingwith(TEXT)`".to_owned(),
                        ("endswith", _) => "; write `is endingwith(TEXT)`".to_owned(),
                        _ => String::new(),
                    };
                    Err(format!("unknown method `{name}`{help}").into())
                }
            },
            _ => Err("the only function is `range`, and it takes one to three numbers".into()),
        }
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
        let is_site = self.is_site;
        let unknown = || {
            let names = Pipe::all(true).map(|pipe| pipe.name).chain(["default"]);
            let meant = nearest(of.name, names).filter(|_| is_site);
            let help = meant.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
            format!("unknown filter `{}`{help}", of.name)
        };
        let value = of.expr.as_ref().ok_or_else(unknown)?;
        match (of.name, of.args.as_slice()) {
            ("default", [ast::CallArg::Pos(other)]) => {
                return Ok(Expr::Default(self.two(value, other)?));
            }
            // `default(x, true)` also replaces an empty value.
            ("default", [ast::CallArg::Pos(other), ast::CallArg::Pos(ast::Expr::Const(flag))])
                if is_site && flag.value.is_true() =>
            {
                let or_false = Box::new([self.expr(value)?, Expr::Is(Value::Bool(false))]);
                let sides = [Expr::Default(or_false), self.expr(other)?];
                return Ok(Expr::Both(Op::Or, Box::new(sides)));
            }
            ("default", _) => return Err("the filter `default` takes one value".into()),
            _ => {}
        }
        self.piped(Pipe::find(of.name, is_site).ok_or_else(unknown)?, value, &of.args)
    }

    fn piped(
        &mut self,
        filter: &'static Pipe,
        value: &ast::Expr<'s>,
        args: &[ast::CallArg<'s>],
    ) -> Result<Expr, CompileError> {
        let value = self.expr(value)?;
        let mut given = vec![None; filter.takes.len()];
        for (at, one) in args.iter().enumerate() {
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

fn reserved(name: &str) -> String {
    format!("a template cannot assign `{name}`; choose another name")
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
