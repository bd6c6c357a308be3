//! Parses expressions.
//!
//! Unlike mgmt, the parser accepts a list without a trailing comma.

use std::collections::BTreeSet;

use super::tokens::{self, Part, Sort};
use super::{Parsed, Parser, RESERVED, check_name, mistake};
use crate::mcl::syntax::{COMPARES, Expr, Lambda, LambdaId, Node, OPERATORS, Operator, Set};
use crate::mcl::value::Value;
use quorate_base::diag::{Diagnostic, Span};

/// Lets the field before a `<|>` be missing.
fn make_optional(expr: &mut Expr) {
    match &mut expr.node {
        Node::Field { is_optional, .. } => *is_optional = true,
        Node::Binary(Operator::Default, sides) => make_optional(&mut sides[1]),
        _ => {}
    }
}

fn literal_key(expr: &Expr) -> Option<Value> {
    match &expr.node {
        Node::Literal(value) => Some(value.clone()),
        Node::Struct(fields) => {
            let fields = fields.iter().map(|(name, it)| Some((name.clone(), literal_key(it)?)));
            Some(Value::structure(fields.collect::<Option<Vec<_>>>()?))
        }
        _ => None,
    }
}

impl Parser<'_> {
    pub(super) fn expr(&mut self) -> Parsed<Expr> {
        self.deeper(|it| it.binary(0))
    }

    pub(super) fn bracketed(&mut self, open: &str, close: &str) -> Parsed<Expr> {
        self.expect(open)?;
        self.take("\n");
        let expr = self.expr()?;
        self.at += usize::from(self.is_at("\n") && self.ahead(1).text == close);
        self.expect(close).map(|()| expr)
    }

    pub(super) fn arguments(&mut self) -> Parsed<Vec<Expr>> {
        self.list(["(", ",", ")"], Self::expr)
    }

    /// Reads operands with the operators that have at least the strength `least`.
    fn binary(&mut self, least: u8) -> Parsed<Expr> {
        let start = self.peek();
        let names = self.tree.names.len();
        let deepest = std::mem::replace(&mut self.deepest, self.level);
        let mut left = self.operand()?;
        let mut has_compared = false;
        while let Some(&(operator, _, strength)) =
            OPERATORS.iter().find(|(_, text, strength)| self.is_at(text) && *strength >= least)
        {
            let span = self.next().span;
            if strength == COMPARES && std::mem::replace(&mut has_compared, true) {
                return mistake(span, "comparisons cannot form a chain", "join two with `and`");
            }
            if strength == COMPARES && start.text == "not" {
                let found = Diagnostic::warning(start.span, "`not` applies only to the left side");
                self.sink
                    .add(found.with_help("put brackets around the part that it should negate"));
            }
            if operator == Operator::Default {
                make_optional(&mut left);
                self.tree.names[names..].iter_mut().for_each(|name| name.has_default = true);
            }
            self.reach(self.deepest + 1)?;
            let right = self.deeper(|it| it.binary(strength + 1))?;
            left = Expr {
                span: self.since(start.span),
                node: Node::Binary(operator, [left, right].into()),
            };
        }
        self.deepest = self.deepest.max(deepest);
        Ok(left)
    }

    fn operand(&mut self) -> Parsed<Expr> {
        let start = self.peek().span;
        let mut node = self.primary()?;
        loop {
            let of = Expr { span: self.since(start), node };
            node = if self.take("->") {
                Node::Field { of: of.into(), name: self.field_name()?.0, is_optional: false }
            } else if self.is_at("[") {
                Node::Index([of, self.bracketed("[", "]")?].into())
            } else {
                return Ok(of);
            };
            self.reach(self.deepest + 1)?;
        }
    }

    fn primary(&mut self) -> Parsed<Node> {
        let token = self.peek();
        match (token.sort, token.text) {
            (Sort::String, _) => self.string(),
            (Sort::Number, _) => self.number(),
            (_, "-")
                if self.ahead(1).sort == Sort::Number
                    && self.ahead(1).span.start == token.span.end =>
            {
                self.number()
            }
            (Sort::Variable, _) | (_, "func") => self.callable(),
            (_, "true" | "false") => Ok(Node::Literal((self.next().text == "true").into())),
            (_, "not") => {
                self.next();
                self.deeper(Self::operand).map(|operand| Node::Not(operand.into()))
            }
            (_, "(") => self.bracketed("(", ")").map(|inner| inner.node),
            (_, "[") => self.list(["[", ",", "]"], Self::expr).map(Node::List),
            (_, "{") => self.map(),
            (_, "struct") => self.structure(),
            (_, "if") => self.choice(),
            (Sort::Word, word) if !RESERVED.contains(&word) => self.call(),
            _ => self.expected("a value"),
        }
    }

    fn call(&mut self) -> Parsed<Node> {
        let (path, span) = self.joined(".")?;
        if !self.is_at("(") {
            let help = "a variable starts with `$`, a string has quotes, and a call has brackets";
            return mistake(span, "this word is not a value", help);
        }
        Ok(Node::Call(self.mention(Set::Function, (path, span)), self.arguments()?))
    }

    /// Reads a variable or a lambda, and calls it if arguments follow.
    fn callable(&mut self) -> Parsed<Node> {
        let first = self.next();
        let node = match first.text.strip_prefix('$') {
            Some(path) => self.variable(path, first.span)?,
            None => Node::Lambda(self.lambda()?),
        };
        if !self.is_at("(") {
            return Ok(node);
        }
        Ok(Node::Apply(Expr { span: self.since(first.span), node }.into(), self.arguments()?))
    }

    fn variable(&mut self, path: &str, span: Span) -> Parsed<Node> {
        // A site chooses the names of its variables and parameters.
        let is_of_site =
            matches!(path.split_once('.'), Some(("vars" | "params", name)) if !name.is_empty());
        if !is_of_site {
            path.split('.').try_for_each(|name| check_name(name, span))?;
        }
        Ok(Node::Variable(self.mention(Set::Variable, (path.to_owned(), span))))
    }

    pub(super) fn lambda(&mut self) -> Parsed<LambdaId> {
        let lambda = self.scope(|it| {
            it.parameters()?;
            Ok(Lambda {
                block: it.block,
                result: it.optional_type()?,
                body: it.bracketed("{", "}")?,
            })
        })?;
        self.tree.lambdas.push(lambda);
        Ok(self.tree.lambdas.len() - 1)
    }

    fn number(&mut self) -> Parsed<Node> {
        let start = self.peek().span;
        let sign = if self.take("-") { "-" } else { "" };
        let digits = self.next().text;
        let are_digits =
            |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
        if !digits.splitn(2, '.').all(are_digits) {
            let help = "write it like 80 or 0.5, or put a string in quotes";
            return mistake(self.since(start), "this is not a valid number", help);
        }
        let text = format!("{sign}{digits}");
        let value = if text.contains('.') {
            text.parse().ok().filter(|number: &f64| number.is_finite()).map(Value::from)
        } else {
            text.parse::<i64>().ok().map(Value::from)
        };
        match value {
            Some(value) => Ok(Node::Literal(value)),
            None => mistake(
                self.since(start),
                "this number does not fit 64 bits",
                "write it as a string",
            ),
        }
    }

    pub(super) fn string(&mut self) -> Parsed<Node> {
        let token = self.next();
        let parts = tokens::parts(token)?;
        if let [Part::Text(text)] = parts.as_slice() {
            return Ok(Node::Literal(text.as_str().into()));
        }
        let mut all = Vec::new();
        for part in parts {
            all.push(match part {
                Part::Text(text) if text.is_empty() => continue,
                Part::Text(text) => Expr { span: token.span, node: Node::Literal(text.into()) },
                Part::Variable(path, span) => Expr { span, node: self.variable(path, span)? },
            });
        }
        Ok(Node::Text(all))
    }

    fn map(&mut self) -> Parsed<Node> {
        let mut seen = BTreeSet::new();
        let entries = self.list(["{", ",", "}"], |it| {
            let key = it.expr()?;
            if let Some(literal) = literal_key(&key) {
                it.once(&mut seen, format!("the key {literal:#}"), key.span);
            }
            it.expect("=>")?;
            Ok([key, it.expr()?])
        });
        entries.map(Node::Map)
    }

    fn structure(&mut self) -> Parsed<Node> {
        self.next();
        let mut seen = BTreeSet::new();
        let fields = self.list(["{", ",", "}"], |it| {
            let (name, span) = it.field_name()?;
            it.once(&mut seen, format!("the field `{name}`"), span);
            it.expect("=>")?;
            Ok((name, it.expr()?))
        });
        fields.map(Node::Struct)
    }

    fn choice(&mut self) -> Parsed<Node> {
        self.next();
        let condition = self.expr()?;
        let then = self.bracketed("{", "}")?;
        self.expect("else")?;
        let start = self.peek().span;
        let otherwise = if self.is_at("if") {
            Expr { node: self.deeper(Self::choice)?, span: self.since(start) }
        } else {
            self.bracketed("{", "}")?
        };
        Ok(Node::Choice([condition, then, otherwise].into()))
    }
}
