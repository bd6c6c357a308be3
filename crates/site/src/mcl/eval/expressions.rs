//! The values of expressions.

use std::sync::Arc;

use super::{Evaluator, decided_by, unchecked};
use crate::mcl::fault::{Cause, Fault, Outcome, nonzero};
use crate::mcl::frames::FrameId;
use crate::mcl::functions::Function;
use crate::mcl::scope::Meaning;
use crate::mcl::syntax::{Body, Expr, NameId, Node, Operator};
use crate::mcl::value::{Data, Origins, Value};

fn compute(operator: Operator, left: &Value, right: &Value) -> Outcome {
    let whole = |number: Option<i64>| number.map(Value::from).ok_or_else(Fault::overflow);
    if operator == Operator::Divide {
        nonzero(right)?;
    }
    match (operator, &left.data, &right.data) {
        (_, Data::Unknown, _) | (_, _, Data::Unknown) => Ok(Data::Unknown.into()),
        (Operator::Equal, ..) => Ok(left.order(right).is_eq().into()),
        (Operator::Unequal, ..) => Ok(left.order(right).is_ne().into()),
        (Operator::Less, ..) => Ok(left.order(right).is_lt().into()),
        (Operator::Greater, ..) => Ok(left.order(right).is_gt().into()),
        (Operator::AtMost, ..) => Ok(left.order(right).is_le().into()),
        (Operator::AtLeast, ..) => Ok(left.order(right).is_ge().into()),
        (Operator::In, _, Data::List(items)) => {
            Ok(items.iter().any(|it| it.order(left).is_eq()).into())
        }
        (Operator::Plus, Data::Int(a), Data::Int(b)) => whole(a.checked_add(*b)),
        (Operator::Minus, Data::Int(a), Data::Int(b)) => whole(a.checked_sub(*b)),
        (Operator::Times, Data::Int(a), Data::Int(b)) => whole(a.checked_mul(*b)),
        (Operator::Divide, Data::Int(a), Data::Int(b)) => Value::finite(*a as f64 / *b as f64),
        (Operator::Plus, Data::Float(a), Data::Float(b)) => Value::finite(a + b),
        (Operator::Minus, Data::Float(a), Data::Float(b)) => Value::finite(a - b),
        (Operator::Times, Data::Float(a), Data::Float(b)) => Value::finite(a * b),
        (Operator::Divide, Data::Float(a), Data::Float(b)) => Value::finite(a / b),
        _ => Err(unchecked()),
    }
}

impl<'a> Evaluator<'a> {
    pub(super) fn expr(&mut self, frame: FrameId, expr: &'a Expr) -> Outcome {
        self.depth.levels += 1;
        let outcome = match (self.step(), &expr.node) {
            (Err(fault), _) => Err(fault),
            (_, Node::Literal(value)) => Ok(value.clone()),
            (_, Node::Variable(name)) => self.variable(frame, *name),
            (_, Node::Lambda(id)) => Ok(Data::Function(*id, frame).into()),
            (_, Node::Call(name, arguments)) => self.call(frame, *name, arguments),
            (_, Node::Apply(function, arguments)) => self.call_value(frame, function, arguments),
            (_, Node::Choice(parts)) => self.choice(frame, parts),
            (_, Node::Binary(Operator::Default, sides)) => self.default(frame, sides),
            (_, Node::Binary(Operator::And, sides)) => self.unless(frame, false, sides),
            (_, Node::Binary(Operator::Or, sides)) => self.unless(frame, true, sides),
            (_, Node::Text(parts) | Node::List(parts)) => {
                self.strict(frame, expr, &mut parts.iter())
            }
            (_, Node::Binary(_, parts) | Node::Index(parts)) => {
                self.strict(frame, expr, &mut parts.iter())
            }
            (_, Node::Map(entries)) => self.strict(frame, expr, &mut entries.as_flattened().iter()),
            (_, Node::Struct(fields)) => {
                self.strict(frame, expr, &mut fields.iter().map(|it| &it.1))
            }
            (_, Node::Not(of) | Node::Field { of, .. }) => {
                self.strict(frame, expr, &mut std::iter::once(&**of))
            }
        };
        self.depth.levels -= 1;
        outcome.or_else(|fault| match fault.cause {
            Cause::Unknown => Ok(Value::unknown(fault.origins)),
            Cause::Missing | Cause::Fatal => Err(self.placed(frame, expr.span, fault)),
        })
    }

    fn all(
        &mut self,
        frame: FrameId,
        exprs: &mut dyn Iterator<Item = &'a Expr>,
    ) -> Outcome<Vec<Value>> {
        let mut values = Vec::with_capacity(exprs.size_hint().0);
        for expr in exprs {
            values.push(self.expr(frame, expr)?);
        }
        Ok(values)
    }

    /// Evaluates an expression that needs all its operands.
    fn strict(
        &mut self,
        frame: FrameId,
        expr: &Expr,
        operands: &mut dyn Iterator<Item = &'a Expr>,
    ) -> Outcome {
        self.all(frame, operands).and_then(|values| self.combine(&expr.node, values))
    }

    fn combine(&mut self, node: &Node, values: Vec<Value>) -> Outcome {
        match (node, values.as_slice()) {
            (Node::List(_), _) => Ok(values.into()),
            (Node::Struct(fields), _) => {
                Ok(Value::structure(fields.iter().map(|it| Arc::clone(&it.0)).zip(values)))
            }
            (Node::Map(_), _) => self.map(values.as_chunks().0),
            (Node::Text(_), parts)
            | (Node::Binary(Operator::Plus, _), parts @ [Value { data: Data::Str(_), .. }, _]) => {
                self.joined(parts)
            }
            (Node::Not(_), [of]) => Ok(Value::from(!of.bool()?).with(&of.origins)),
            (Node::Field { name, .. }, [of]) => {
                self.pay(of.length()?).and_then(|()| of.field(name))
            }
            (Node::Index(_), [of, key]) => of.item(&self.whole(key)?),
            (Node::Binary(operator, _), [left, right]) => {
                let right = self.whole(right)?;
                let left = self.whole(left)?.with(&right.origins);
                decided_by(compute(*operator, &left, &right), &left.origins)
            }
            _ => Err(unchecked()),
        }
    }

    fn joined(&mut self, parts: &[Value]) -> Outcome {
        let mut origins = Origins::default();
        parts.iter().for_each(|part| origins.add(&part.origins));
        if parts.iter().any(Value::is_unknown) {
            return Ok(Value::unknown(origins));
        }
        let texts = parts.iter().flat_map(Value::text);
        let bytes = texts.clone().map(str::len).sum();
        self.pay(bytes)?;
        Ok(Value::from(texts.fold(String::with_capacity(bytes), |all, text| all + text))
            .with(&origins))
    }

    /// The keys decide the shape of a map, so their origins are its own.
    fn map(&mut self, entries: &[[Value; 2]]) -> Outcome {
        let keys =
            self.whole(&Vec::from_iter(entries.iter().map(|[key, _]| key.clone())).into())?;
        if keys.is_unknown() {
            return self.whole(&entries.as_flattened().to_vec().into());
        }
        Ok(Value::map(entries.iter().cloned().map(Into::into).collect()).with(&keys.origins))
    }

    fn default(&mut self, frame: FrameId, [first, second]: &'a [Expr; 2]) -> Outcome {
        match self.expr(frame, first) {
            Err(Fault { cause: Cause::Missing, origins, .. }) => {
                decided_by(self.expr(frame, second), &origins)
            }
            Ok(value) if value.is_unknown() => {
                self.undecided(frame, value, std::slice::from_ref(second))
            }
            outcome => outcome,
        }
    }

    /// Gives the right side, unless the left one is `enough`.
    fn unless(&mut self, frame: FrameId, enough: bool, [left, right]: &'a [Expr; 2]) -> Outcome {
        let left = self.expr(frame, left)?;
        match left.data {
            Data::Bool(flag) if flag == enough => Ok(left),
            Data::Bool(_) => decided_by(self.expr(frame, right), &left.origins),
            _ => self.undecided(frame, left, std::slice::from_ref(right)),
        }
    }

    fn choice(&mut self, frame: FrameId, [head, branches @ ..]: &'a [Expr; 3]) -> Outcome {
        let condition = self.expr(frame, head)?;
        let Data::Bool(holds) = condition.data else {
            return self.undecided(frame, condition, branches);
        };
        self.result.branches.insert((head.span.start, holds));
        decided_by(self.expr(frame, &branches[usize::from(!holds)]), &condition.origins)
    }

    /// Finds out in a preview what an unknown choice could be made from. A host must
    /// not start the queries of a branch that it may not take.
    fn undecided(&mut self, frame: FrameId, mut unknown: Value, branches: &'a [Expr]) -> Outcome {
        if self.world.is_preview() {
            for branch in branches {
                let tried = self.expr(frame, branch);
                unknown.origins.add(&self.foreign_part(&tried));
                if let Ok(value) = tried {
                    // The items of a list keep their own secrets, so only a scalar passes them on.
                    unknown.origins.add(&value.origins);
                }
            }
        }
        Ok(unknown)
    }

    fn call_value(&mut self, frame: FrameId, function: &'a Expr, arguments: &'a [Expr]) -> Outcome {
        let value = self.expr(frame, function)?;
        let arguments = self.all(frame, &mut arguments.iter())?;
        self.apply(&value, arguments, (frame, function.span))
    }

    fn call(&mut self, frame: FrameId, name: NameId, arguments: &'a [Expr]) -> Outcome {
        let tree = &self.program.tree;
        let arguments = self.all(frame, &mut arguments.iter())?;
        if let Meaning::BuiltIn(functions) = self.program.scopes.routes[name].meaning {
            let function = Function::choose(functions, arguments.len()).ok_or_else(unchecked)?;
            return function.call(self, (frame, name), arguments);
        }
        let (home, id) = self.follow(frame, name)?;
        let Body::Function(lambda) = tree.definitions[id].body else { return Err(unchecked()) };
        self.run((lambda, home), arguments, (frame, tree.names[name].span))
    }
}
