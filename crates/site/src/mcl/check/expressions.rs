//! The types of expressions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::demands::Demand;
use super::{At, Checker};
use crate::mcl::frames::FrameId;
use crate::mcl::functions::{Function, Typing, printf};
use crate::mcl::parse::written_type;
use crate::mcl::scope::Meaning;
use crate::mcl::syntax::{Body, Expr, Lambda, NameId, Node, Operator};
use crate::mcl::types::{BOOL, FLOAT, INT, STR, Shape, TypeId, WRONG};
use crate::mcl::value::{Data, Value};
use crate::mcl::world::Input;

fn of_literal(value: &Value) -> TypeId {
    match value.data {
        Data::Bool(_) => BOOL,
        Data::Int(_) => INT,
        Data::Float(_) => FLOAT,
        _ => STR,
    }
}

impl<'a> Checker<'a> {
    pub(super) fn expr(&mut self, frame: FrameId, expr: &'a Expr) -> TypeId {
        let at = (frame, expr.span);
        if !self.goes_on(at) {
            return WRONG;
        }
        self.depth.levels += 1;
        let ty =
            match &expr.node {
                Node::Literal(value) => of_literal(value),
                Node::Text(parts) => self.alike(frame, "a variable in a string", parts, Some(STR)),
                Node::List(items) => {
                    let item = self.alike(frame, "each item of this list", items, None);
                    self.types.add(Shape::List, &[item])
                }
                Node::Map(entries) => self.map(at, entries),
                Node::Struct(fields) => self.structure(frame, fields),
                Node::Variable(name) => self.named(at, *name),
                Node::Lambda(id) => self.lambda(frame, &self.tree.lambdas[*id]),
                Node::Call(name, arguments) => self.call(frame, *name, arguments),
                Node::Apply(function, arguments) => self.apply(frame, function, arguments),
                Node::Choice(parts) => {
                    self.expect(frame, &"a condition", &parts[0], BOOL);
                    self.alike(frame, "each branch of this `if`", &parts[1..], None)
                }
                Node::Not(operand) => self.expect(frame, &"the operand of `not`", operand, BOOL),
                Node::Binary(operator, sides) => self.binary(at, *operator, sides),
                Node::Index(parts) => {
                    let key = self.expr(frame, &parts[1]);
                    self.part(at, &parts[0], &|result| Demand::Index { key, result })
                }
                Node::Field { of, name, is_optional } => self.part(at, of, &|result| {
                    Demand::Field { name, is_optional: *is_optional, result }
                }),
            };
        self.depth.levels -= 1;
        self.settle();
        ty
    }

    /// Checks that all expressions have the `wanted` type, or else that of the first.
    fn alike(
        &mut self,
        frame: FrameId,
        subject: &str,
        all: impl IntoIterator<Item = &'a Expr>,
        wanted: Option<TypeId>,
    ) -> TypeId {
        let ty = wanted.unwrap_or_else(|| self.types.open());
        let mut is_wrong = false;
        for expr in all {
            is_wrong |= self.expect(frame, &subject, expr, ty) == WRONG;
        }
        if is_wrong { WRONG } else { ty }
    }

    fn map(&mut self, at: At, entries: &'a [[Expr; 2]]) -> TypeId {
        let key = self.alike(at.0, "each key of this map", entries.iter().map(|it| &it[0]), None);
        let value =
            self.alike(at.0, "each value of this map", entries.iter().map(|it| &it[1]), None);
        self.demand(at, key, Demand::Key);
        self.types.add(Shape::Map, &[key, value])
    }

    fn structure(&mut self, frame: FrameId, fields: &'a [(Arc<str>, Expr)]) -> TypeId {
        let mut parts = Vec::new();
        for (_, value) in fields {
            parts.push(self.expr(frame, value));
        }
        self.types.add(Shape::Struct(fields.iter().map(|(name, _)| name.clone()).collect()), &parts)
    }

    fn part(&mut self, at: At, of: &'a Expr, demand: &dyn Fn(TypeId) -> Demand<'a>) -> TypeId {
        let whole = self.expr(at.0, of);
        let result = self.types.open();
        self.demand(at, whole, demand(result));
        result
    }

    fn named(&mut self, at: At, name: NameId) -> TypeId {
        match &self.scopes.routes[name].meaning {
            Meaning::Constant(value) => of_literal(value),
            Meaning::Input(input) => {
                let new = || if *input == Input::Host { STR } else { self.types.open() };
                let ty = *self.inputs.entry(input).or_insert_with(new);
                if self.conversions.insert(name, ty).is_none() {
                    self.demand(at, ty, Demand::Data("an input"));
                }
                ty
            }
            _ => match self.follow(at.0, name) {
                Some((home, id)) => self.variable(home, id),
                None => WRONG,
            },
        }
    }

    fn binary(&mut self, at: At, operator: Operator, [left, right]: &'a [Expr; 2]) -> TypeId {
        let text = operator.text();
        let ty = if matches!(operator, Operator::And | Operator::Or) {
            self.expect(at.0, &format_args!("the left side of `{text}`"), left, BOOL)
        } else {
            self.expr(at.0, left)
        };
        let other = if operator == Operator::In { self.types.add(Shape::List, &[ty]) } else { ty };
        if self.expect(at.0, &format_args!("the right side of `{text}`"), right, other) == WRONG {
            return WRONG;
        }
        let (demand, result) = match operator {
            Operator::Default | Operator::And | Operator::Or => return ty,
            Operator::Equal | Operator::Unequal | Operator::In => {
                (Demand::Data("a comparison"), BOOL)
            }
            Operator::Less | Operator::Greater | Operator::AtMost | Operator::AtLeast => {
                (Demand::Number(text), BOOL)
            }
            Operator::Plus => (Demand::Sum, ty),
            Operator::Minus | Operator::Times => (Demand::Number(text), ty),
            Operator::Divide => (Demand::Number(text), FLOAT),
        };
        self.demand(at, ty, demand);
        result
    }

    fn result(&mut self, frame: FrameId, lambda: &'a Lambda) -> TypeId {
        let result = self.declared((frame, lambda.body.span), lambda.result.as_ref());
        self.depth.uses += 1;
        self.expect(frame, &"the result", &lambda.body, result);
        self.depth.uses -= 1;
        result
    }

    fn lambda(&mut self, frame: FrameId, lambda: &'a Lambda) -> TypeId {
        let (inner, mut parts) = self.open(lambda.block, frame, None);
        parts.push(self.result(inner, lambda));
        self.types.add(Shape::Function, &parts)
    }

    fn apply(&mut self, frame: FrameId, function: &'a Expr, arguments: &'a [Expr]) -> TypeId {
        let at = (frame, function.span);
        let mut ty = self.expr(frame, function);
        if self.types.get(ty).0 != Shape::Function {
            let parts: Vec<TypeId> = (0..=arguments.len()).map(|_| self.types.open()).collect();
            let wanted = self.types.add(Shape::Function, &parts);
            ty = self.fit(at, &"a called value", ty, wanted);
        }
        let name = match function.node {
            Node::Variable(name) => format!("${}", self.tree.names[name].path),
            _ => "func".to_owned(),
        };
        match self.types.get(ty).1.split_last() {
            Some((result, parameters)) if self.pass(at, &name, arguments, parameters) => *result,
            Some(_) => WRONG,
            None => self.unused(frame, arguments),
        }
    }

    fn call(&mut self, frame: FrameId, name: NameId, arguments: &'a [Expr]) -> TypeId {
        let tree = self.tree;
        let at = (frame, tree.names[name].span);
        if let Meaning::BuiltIn(functions) = self.scopes.routes[name].meaning {
            return self.built_in(at, name, functions, arguments);
        }
        let Some((home, id)) = self.follow(frame, name) else {
            return self.unused(frame, arguments);
        };
        let Body::Function(lambda) = tree.definitions[id].body else {
            return self.unused(frame, arguments);
        };
        let (inner, parameters) = self.open(tree.lambdas[lambda].block, home, Some(at));
        if !self.pass(at, &tree.names[name].path, arguments, &parameters) {
            return WRONG;
        }
        self.result(inner, &tree.lambdas[lambda])
    }

    fn built_in(
        &mut self,
        at: At,
        name: NameId,
        functions: &'static [Function],
        arguments: &'a [Expr],
    ) -> TypeId {
        let path = &self.tree.names[name].path;
        let Some(function) = Function::choose(functions, arguments.len()) else {
            return self.miscounted(at, path, Function::counts(functions), arguments);
        };
        let mut parts = self.signature(at, function);
        let result = parts.pop().unwrap_or(WRONG);
        match function.typing {
            Typing::Plain => {}
            Typing::Repeated => parts.resize(arguments.len(), parts[0]),
            Typing::Format => {
                parts.extend(self.verbs(at.0, arguments).unwrap_or_default());
                parts.resize_with(arguments.len(), || self.types.open());
            }
            Typing::Conversion => self.conversion(at, name, arguments.get(1), result),
        }
        if self.pass(at, path, arguments, &parts) { result } else { WRONG }
    }

    /// The parameters and the result of one call.
    fn signature(&mut self, at: At, function: &'static Function) -> Vec<TypeId> {
        let mut letters = BTreeMap::new();
        let parts = function
            .parts
            .iter()
            .map(|it| self.types.of(it, &mut letters, &mut Vec::new()))
            .collect();
        for (letter, ty) in letters {
            match letter {
                'N' => self.demand(at, ty, Demand::Number(function.name)),
                'S' => self.demand(at, ty, Demand::Sized),
                'D' => self.demand(at, ty, Demand::Data(function.name)),
                _ => {}
            }
        }
        parts
    }

    /// The types that a literal format asks for.
    fn verbs(&mut self, frame: FrameId, arguments: &'a [Expr]) -> Option<Vec<TypeId>> {
        let (format, values) = arguments.split_first()?;
        let at = (frame, format.span);
        self.types.work.charge_bytes(format.literal_text()?.len());
        let fault = match printf::types(format.literal_text()?) {
            Ok(types) if types.len() == values.len() => {
                return Some(types.iter().map(|ty| self.declared(at, ty.as_ref())).collect());
            }
            Ok(types) => printf::miscounted(types.len(), values.len()),
            Err(fault) => fault,
        };
        self.report(frame, fault.diagnostic(format.span));
        None
    }

    /// Gives all uses of one `decode_json` the same type.
    fn conversion(&mut self, at: At, name: NameId, written: Option<&Expr>, result: TypeId) {
        let shared = *self.conversions.entry(name).or_insert(result);
        self.fit(at, &"the result", result, shared);
        let Some((text, span)) = written.and_then(|it| Some((it.literal_text()?, it.span))) else {
            return;
        };
        self.types.work.charge_bytes(text.len() * 16);
        let wanted = match written_type(text) {
            Some(ty) => self.declared(at, Some(&ty)),
            None => self.error(
                (at.0, span),
                "this is not a supported type".into(),
                "write it like `map{str: []int}`",
            ),
        };
        self.fit(at, &"the result", result, wanted);
    }
}
