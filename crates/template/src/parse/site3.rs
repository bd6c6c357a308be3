//! Reads the expressions of language 3.

use minijinja::machinery::ast;

use super::{Reader, literal};
use crate::names::replacement;
use crate::pipes::{Argument, Kind, Pipe};
use crate::read::ROOTS;
use crate::tree::{Expr, Op};
use crate::{CompileError, Dialect, Value, filters};

impl Reader<'_> {
    pub(super) fn site3_expr(&mut self, expr: &ast::Expr<'_>) -> Result<Expr, CompileError> {
        match expr {
            ast::Expr::Var(name) => Ok(self.site3_name(name)),
            ast::Expr::Const(_) => self.constant(expr).map(Expr::Is),
            ast::Expr::GetAttr(of) => {
                let item = self.item(&of.expr, |_| Ok(Expr::Is(of.name.into())));
                let is_loop = matches!(&of.expr, ast::Expr::Var(name) if name.id == "loop");
                if is_loop && matches!(of.name, "index" | "index0" | "first") {
                    self.uses_of_all_items -= 1;
                }
                item
            }
            ast::Expr::GetItem(of) => self.item(&of.expr, |it| it.expr(&of.subscript_expr)),
            ast::Expr::Slice(of) => self.slice(of),
            ast::Expr::UnaryOp(of) => self.expr(&of.expr).map(|value| match of.op {
                ast::UnaryOpKind::Not => Expr::Not(Box::new(value)),
                ast::UnaryOpKind::Neg => {
                    Expr::Pipe(&filters::NEGATIVE, Box::new(value), Vec::new())
                }
            }),
            ast::Expr::BinOp(of) => self.both(of),
            ast::Expr::Compare(of) => self.chain(of),
            ast::Expr::IfExpr(of) => self.choice(of, Expr::Blank),
            ast::Expr::Filter(of) => self.apply(Kind::Filter, of.name, of.expr.as_ref(), &of.args),
            ast::Expr::Test(of) => self.apply(Kind::Test, of.name, Some(&of.expr), &of.args),
            ast::Expr::Call(call) => self.site3_call(call),
            ast::Expr::List(of) => self.list(&of.items),
            ast::Expr::Tuple(of) => {
                self.list(&of.items).map(|it| Expr::Pipe(&filters::TUPLE, Box::new(it), Vec::new()))
            }
            ast::Expr::Map(of) => {
                let entries = of.keys.iter().zip(&of.values).map(|(k, v)| Ok(*self.two(k, v)?));
                entries.collect::<Result<_, _>>().map(Expr::Map)
            }
        }
    }

    fn site3_name(&mut self, name: &ast::Spanned<ast::Var<'_>>) -> Expr {
        self.uses_of_all_items += usize::from(name.id == "loop");
        // A template that assigns `params` anywhere does not mean the parameters by that name.
        let is_taken = ROOTS.contains(&name.id) && self.assigned.contains(name.id);
        if is_taken || self.names.contains(name.id) {
            return Expr::Local(name.id.to_owned());
        }
        self.name(name)
    }

    fn constant(&self, expr: &ast::Expr<'_>) -> Result<Value, CompileError> {
        let span = expr.span();
        match self.file.source.get(span.start_offset as usize..span.end_offset as usize) {
            Some(quoted) if quoted.contains(['\\', '\r']) => {
                let text = literal::string(&quoted.replace("\r\n", "\n"), self.keeps_backslashes);
                Ok(Value::Str(
                    text.ok_or("unknown escape in a string; write `\\\\` for a backslash")?,
                ))
            }
            _ => literal::value(expr, Dialect::Site3),
        }
    }

    fn slice(&mut self, of: &ast::Slice<'_>) -> Result<Expr, CompileError> {
        let value = Box::new(self.expr(&of.expr)?);
        let ends = [&of.start, &of.stop, &of.step].into_iter();
        let ends = ends.map(|end| end.as_ref().map(|end| self.expr(end)).transpose());
        Ok(Expr::Pipe(&filters::SLICE, value, ends.collect::<Result<_, _>>()?))
    }

    /// Reads `a < b < c`.
    fn chain(&mut self, of: &ast::Compare<'_>) -> Result<Expr, CompileError> {
        use ast::CompareOpKind as Is;
        let first = Box::new(self.expr(&of.expr)?);
        let links = of.ops.iter().map(|link| {
            let op = match link.op {
                Is::Eq | Is::Ne => Op::Equal,
                Is::Lt | Is::Gte => Op::Less,
                Is::Gt | Is::Lte => Op::Greater,
                Is::In | Is::NotIn => Op::In,
            };
            Ok((op, matches!(link.op, Is::Eq | Is::Lt | Is::Gt | Is::In), self.expr(&link.expr)?))
        });
        Ok(Expr::Chain(first, links.collect::<Result<_, CompileError>>()?))
    }

    pub(super) fn site3_call(&mut self, call: &ast::Call<'_>) -> Result<Expr, CompileError> {
        let callee = match &call.expr {
            ast::Expr::Var(name) if self.assigned.contains(name.id) => Expr::Local(name.id.into()),
            ast::Expr::Var(name) => {
                if replacement(name.id).is_some()
                    || Pipe::find(Kind::Function, name.id, self.dialect).is_some()
                {
                    return self.apply(Kind::Function, name.id, None, &call.args);
                }
                // A macro can call one that is defined after it.
                self.called.push((self.line, name.id.to_owned()));
                Expr::Local(name.id.to_owned())
            }
            ast::Expr::GetAttr(of) if !self.is_module(&of.expr) => {
                return self.apply(Kind::Method, of.name, Some(&of.expr), &call.args);
            }
            other => self.expr(other)?,
        };
        let first = self.compiled.reads.len();
        let arguments = self.arguments(&call.args)?;
        // The macro may test whether its arguments are defined.
        self.compiled.reads[first..].iter_mut().for_each(|read| read.is_optional = true);
        Ok(Expr::Call(Box::new((callee, arguments))))
    }

    fn is_module(&self, expr: &ast::Expr<'_>) -> bool {
        matches!(expr, ast::Expr::Var(name) if self.modules.contains(name.id))
    }

    fn arguments(&mut self, all: &[ast::CallArg<'_>]) -> Result<Vec<Argument<Expr>>, CompileError> {
        let argument = |argument: &ast::CallArg<'_>| match argument {
            ast::CallArg::Pos(value) => Ok((None, self.expr(value)?)),
            ast::CallArg::Kwarg(name, value) => Ok((Some((*name).to_owned()), self.expr(value)?)),
            _ => Err("`*` and `**` before an argument are not supported; write each one".into()),
        };
        all.iter().map(argument).collect()
    }

    /// Reads a filter, a test, a method or a function.
    fn apply(
        &mut self,
        kind: Kind,
        name: &str,
        input: Option<&ast::Expr<'_>>,
        arguments: &[ast::CallArg<'_>],
    ) -> Result<Expr, CompileError> {
        let first = self.compiled.reads.len();
        let input = match input {
            Some(input) => self.expr(input)?,
            None => self.block_output.take().unwrap_or(Expr::Blank),
        };
        self.applied(kind, name, (input, first), arguments)
    }

    /// The rest of [`Reader::apply`], apart so that a long chain of filters needs little stack.
    fn applied(
        &mut self,
        kind: Kind,
        name: &str,
        (input, first_read): (Expr, usize),
        arguments: &[ast::CallArg<'_>],
    ) -> Result<Expr, CompileError> {
        let find = |kind, name: &str| {
            Pipe::find(kind, name, Dialect::Site3).ok_or_else(|| filters::unknown(kind, name))
        };
        let change = Pipe::find(Kind::Change, name, self.dialect).filter(|_| kind == Kind::Method);
        let pipe = change.map_or_else(|| find(kind, name), Ok)?;
        if matches!(pipe.name, "defined" | "undefined" | "default") {
            for read in &mut self.compiled.reads[first_read..] {
                read.is_optional = true;
                let depth = usize::from(ROOTS.contains(&&*read.root));
                read.is_only_tested |= kind == Kind::Test && input.keys() == Some(depth);
            }
        }
        let arguments = self.arguments(arguments)?;
        if let Some((kind, at)) = pipe.applies()
            && let Some((None, Expr::Is(Value::Str(name)))) = arguments.get(at)
        {
            find(kind, name)?;
        }
        let entry = |(name, value)| [Expr::Is(Value::Str(name)), value];
        let given =
            pipe.bind(arguments, Expr::List, |it| Expr::Map(it.into_iter().map(entry).collect()));
        let make = if change.is_some() { Expr::Change } else { Expr::Pipe };
        Ok(make(pipe, Box::new(input), given.ok_or_else(|| pipe.usage(kind))?))
    }
}
