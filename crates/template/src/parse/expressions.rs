//! Reads the expressions of plain files and of language 2, and the forms that all dialects share.

use minijinja::machinery::ast;

use super::{Reader, literal};
use crate::pipes::{Kind, Pipe};
use crate::tree::{Expr, Op};
use crate::{CompileError, Dialect, Read, Value};
use quorate_base::diag::nearest;

impl Reader<'_> {
    pub(super) fn two(
        &mut self,
        a: &ast::Expr<'_>,
        b: &ast::Expr<'_>,
    ) -> Result<Box<[Expr; 2]>, CompileError> {
        Ok(Box::new([self.expr(a)?, self.expr(b)?]))
    }

    pub(super) fn expr(&mut self, expr: &ast::Expr<'_>) -> Result<Expr, CompileError> {
        if self.dialect == Dialect::Site3 { self.site3_expr(expr) } else { self.older_expr(expr) }
    }

    /// Reads a name, and records it unless the template has assigned it.
    pub(super) fn name(&mut self, name: &ast::Spanned<ast::Var<'_>>) -> Expr {
        if !self.names.contains(name.id) && (name.id != "omit" || self.dialect == Dialect::Plain) {
            self.compiled.reads.push(Read {
                root: name.id.to_owned(),
                offset: self.file.bytes_before + name.span().start_offset as usize,
                line: self.file.lines_before + usize::from(name.span().start_line),
                ..Read::default()
            });
        }
        Expr::Name(name.id.to_owned())
    }

    /// Reads `a if b else c`. `missing` stands for a missing `else`.
    pub(super) fn choice(
        &mut self,
        of: &ast::IfExpr<'_>,
        missing: Expr,
    ) -> Result<Expr, CompileError> {
        let none = of.false_expr.as_ref().map(|none| self.expr(none)).transpose()?;
        let [test, then] = *self.two(&of.test_expr, &of.true_expr)?;
        Ok(Expr::If(Box::new([test, then, none.unwrap_or(missing)])))
    }

    fn older_expr(&mut self, expr: &ast::Expr<'_>) -> Result<Expr, CompileError> {
        let dialect = self.dialect;
        let is_site = dialect == Dialect::Site2;
        let text = |text: &str| Expr::Is(text.into());
        let value = |expr| literal::value(expr, dialect);
        Ok(match expr {
            ast::Expr::Var(name) => self.name(name),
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
            ast::Expr::IfExpr(of) => self.choice(of, text(""))?,
            ast::Expr::Filter(of) => self.filter(of)?,
            ast::Expr::Test(of) => match (Op::test(of.name), of.args.as_slice()) {
                (Some(op), [ast::CallArg::Pos(other)]) => {
                    Expr::Both(op, self.two(&of.expr, other)?)
                }
                (None, []) if of.name == "defined" => self.defined(&of.expr)?,
                (None, []) if of.name == "undefined" && is_site => {
                    Expr::Not(Box::new(self.defined(&of.expr)?))
                }
                (None, args) if let Some(test) = Pipe::find(Kind::Test, of.name, dialect) => {
                    self.piped(test, &of.expr, args)?
                }
                _ => {
                    let why = format!("unknown test `{}`, or wrong arguments for it", of.name);
                    return Err(why.into());
                }
            },
            ast::Expr::Call(call) if is_site => self.call(call)?,
            ast::Expr::Call(_) => return Err("functions are not supported".into()),
            ast::Expr::Slice(_) => return Err("slices are not supported".into()),
            ast::Expr::Compare(_) => {
                return Err("chained comparisons are not supported; use `and`".into());
            }
            other => match (value(other), other) {
                (Err(_), ast::Expr::List(of)) if is_site => self.list(&of.items)?,
                (Err(_), ast::Expr::Tuple(of)) if is_site => self.list(&of.items)?,
                (Err(_), ast::Expr::Map(of)) if is_site => {
                    let entries =
                        of.keys.iter().zip(&of.values).map(|(key, of)| match value(key) {
                            Ok(key @ Value::Str(_)) => Ok([Expr::Is(key), self.expr(of)?]),
                            _ => Err("the keys of a map must be fixed strings in quotes".into()),
                        });
                    Expr::Map(entries.collect::<Result<_, CompileError>>()?)
                }
                (constant, _) => Expr::Is(constant?),
            },
        })
    }

    fn defined(&mut self, of: &ast::Expr<'_>) -> Result<Expr, CompileError> {
        let first = self.compiled.reads.len();
        let of = self.expr(of)?;
        if let Some(read) = self.compiled.reads.get_mut(first) {
            read.is_only_tested = of.keys() == Some(1);
        }
        Ok(Expr::Defined(Box::new(of)))
    }

    pub(super) fn list(&mut self, items: &[ast::Expr<'_>]) -> Result<Expr, CompileError> {
        items.iter().map(|item| self.expr(item)).collect::<Result<_, _>>().map(Expr::List)
    }

    /// Reads `a.b` or `a[b]`. A literal key also extends the name that the template reads.
    pub(super) fn item(
        &mut self,
        of: &ast::Expr<'_>,
        key: impl FnOnce(&mut Self) -> Result<Expr, CompileError>,
    ) -> Result<Expr, CompileError> {
        let first = self.compiled.reads.len();
        let of = self.expr(of)?;
        let key = key(self)?;
        if let (Some(read), Expr::Is(Value::Str(key))) = (self.compiled.reads.get_mut(first), &key)
            && of.keys().is_some()
        {
            read.keys.push(key.clone());
        }
        Ok(Expr::Item(Box::new([of, key])))
    }

    /// Reads `range(…)`, or a method that does the same as a filter.
    fn call(&mut self, call: &ast::Call<'_>) -> Result<Expr, CompileError> {
        match (&call.expr, call.args.as_slice()) {
            (ast::Expr::Var(name), [ast::CallArg::Pos(first), rest @ ..])
                if let Some(function) = Pipe::find(Kind::Function, name.id, self.dialect) =>
            {
                self.piped(function, first, rest)
            }
            (ast::Expr::GetAttr(of), args) => {
                match (of.name, Pipe::find(Kind::Filter, of.name, self.dialect)) {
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
                }
            }
            _ => Err("the only function is `range`, and it takes one to three numbers".into()),
        }
    }

    pub(super) fn both(&mut self, of: &ast::BinOp<'_>) -> Result<Expr, CompileError> {
        use ast::BinOpKind as Kind;
        let (op, turned, not) = match of.op {
            Kind::ScAnd => (Op::And, false, false),
            Kind::ScOr => (Op::Or, false, false),
            Kind::Eq => (Op::Equal, false, false),
            Kind::Ne => (Op::Equal, false, true),
            Kind::Lt => (Op::Less, false, false),
            Kind::Gte => (Op::Less, false, true),
            Kind::Gt if self.dialect == Dialect::Site3 => (Op::Greater, false, false),
            Kind::Lte if self.dialect == Dialect::Site3 => (Op::Greater, false, true),
            Kind::Div if self.dialect == Dialect::Site3 => (Op::Divide, false, false),
            Kind::Pow if self.dialect == Dialect::Site3 => (Op::Power, false, false),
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

    fn filter(&mut self, of: &ast::Filter<'_>) -> Result<Expr, CompileError> {
        let is_site = self.dialect == Dialect::Site2;
        let unknown = || {
            let names =
                Pipe::all(Kind::Filter, Dialect::Site2).map(|pipe| pipe.name).chain(["default"]);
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
        self.piped(
            Pipe::find(Kind::Filter, of.name, self.dialect).ok_or_else(unknown)?,
            value,
            &of.args,
        )
    }

    fn piped(
        &mut self,
        filter: &'static Pipe,
        value: &ast::Expr<'_>,
        args: &[ast::CallArg<'_>],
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
            *place.ok_or_else(|| filter.usage(Kind::Filter))? = Some(self.expr(one)?);
        }
        match given.iter().take(filter.needs).all(Option::is_some) {
            true => Ok(Expr::Pipe(filter, Box::new(value), given)),
            false => Err(filter.usage(Kind::Filter).into()),
        }
    }
}
