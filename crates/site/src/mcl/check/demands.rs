//! The rules that accept several types, and so wait until their operand has one.

use super::{At, Checker};
use crate::mcl::keys;
use crate::mcl::syntax::Key;
use crate::mcl::types::{INT, STR, Shape, TypeId, WRONG};
use quorate_base::diag::suggest;

/// What an operand must be.
#[derive(Clone, Copy)]
pub(super) enum Demand<'a> {
    /// With the operator or the function that asks.
    Number(&'a str),
    Sum,
    Sized,
    Panic,
    Scalar,
    /// A type without functions, with who asks.
    Data(&'a str),
    Key,
    Index {
        key: TypeId,
        result: TypeId,
    },
    Field {
        name: &'a str,
        is_optional: bool,
        result: TypeId,
    },
    Names {
        collects: bool,
    },
    /// An item in the names of `collect`.
    Export,
    Metas {
        collects: bool,
    },
}

pub(super) type Waiting<'a> = (At, Demand<'a>);

impl Demand<'_> {
    /// The rule, and the next step.
    fn words(self) -> (String, &'static str) {
        let (rule, help) = match self {
            Demand::Number(who) => {
                return (
                    format!("`{who}` takes `int` or `float`"),
                    "use `convert.str_to_int` for a string",
                );
            }
            Demand::Data(who) => {
                return (format!("{who} needs data"), "call the function, and use its result");
            }
            Demand::Sum => ("`+` takes `int`, `float` or `str`", "join lists with `list.concat`"),
            Demand::Sized => ("`len` takes a `str`, a list or a map", "pass one of these"),
            Demand::Panic => ("`panic` takes `bool` or `str`", "compare the value"),
            Demand::Scalar => {
                ("`any` takes a scalar", "convert it to a string with `fmt.printf(\"%v\", …)`")
            }
            Demand::Key => {
                ("a key must be a scalar, or a struct of keys", "convert it to a string")
            }
            Demand::Index { .. } => ("`[ ]` takes a list or a map", "write `->NAME` for a struct"),
            Demand::Field { .. } => ("`->` takes a struct", "write `[KEY]` for a map"),
            Demand::Names { .. } | Demand::Export => {
                ("a name must be `str` or `[]str`", "convert it to a string")
            }
            Demand::Metas { .. } => ("`Meta` takes a struct", "write `Meta:KEY => VALUE`"),
        };
        (rule.to_owned(), help)
    }

    /// Whether the meaning of the program depends on which type the operand has.
    fn needs_a_type(self) -> bool {
        !matches!(self, Demand::Scalar | Demand::Data(_) | Demand::Key)
    }
}

impl<'a> Checker<'a> {
    pub(super) fn demand(&mut self, at: At, operand: TypeId, demand: Demand<'a>) {
        let mut open = vec![(operand, demand)];
        while let Some((operand, demand)) = open.pop().filter(|_| self.goes_on(at)) {
            let (shape, parts) = self.types.get(operand);
            match (demand, shape) {
                (_, Shape::Open) => {
                    self.waiting.entry(self.types.root(operand)).or_default().push((at, demand))
                }
                (Demand::Number(_), Shape::Int | Shape::Float)
                | (Demand::Sum, Shape::Int | Shape::Float | Shape::Str)
                | (Demand::Sized, Shape::Str | Shape::List | Shape::Map)
                | (Demand::Panic, Shape::Bool | Shape::Str)
                | (Demand::Names { .. } | Demand::Export, Shape::Str)
                | (
                    Demand::Scalar | Demand::Data(_) | Demand::Key,
                    Shape::Bool | Shape::Str | Shape::Int | Shape::Float,
                ) => {}
                (Demand::Data(_), Shape::List | Shape::Map)
                | (Demand::Data(_) | Demand::Key, Shape::Struct(_)) => {
                    open.extend(parts.iter().map(|part| (*part, demand)));
                }
                (Demand::Names { collects: true }, Shape::List) => {
                    open.push((parts[0], Demand::Export))
                }
                (Demand::Names { .. }, Shape::List) => {
                    self.fit(at, &"each name", parts[0], STR);
                }
                (Demand::Export, Shape::Struct(_)) => {
                    let wanted = self
                        .types
                        .add(Shape::Struct(["name".into(), "host".into()].into()), &[STR, STR]);
                    self.fit(at, &"each export", operand, wanted);
                }
                (Demand::Index { key, result }, shape @ (Shape::List | Shape::Map)) => {
                    self.fit(
                        at,
                        &"the index",
                        key,
                        if shape == Shape::List { INT } else { parts[0] },
                    );
                    self.fit(at, &"the item", parts[parts.len() - 1], result);
                }
                (Demand::Field { name, is_optional, result }, Shape::Struct(names)) => {
                    self.types.work.charge_bytes(names.len());
                    let found = match names.iter().position(|known| **known == *name) {
                        Some(index) => parts[index],
                        None if is_optional => continue,
                        None => {
                            let help = suggest(
                                name,
                                names.iter().map(|it| &**it),
                                "add `<|> DEFAULT`, or use",
                            );
                            let message =
                                format!("{} has no field `{name}`", self.types.shown(operand));
                            self.error(at, message, help.as_deref().unwrap_or("add `<|> DEFAULT`"))
                        }
                    };
                    self.fit(at, &format_args!("the field `{name}`"), found, result);
                }
                (Demand::Metas { collects }, Shape::Struct(names)) => {
                    for (name, part) in names.iter().zip(&*parts) {
                        let wanted = self.of_key(at, || Some(keys::meta(name, collects, at.1)));
                        self.fit(at, &Key::Meta(name.clone()), *part, wanted);
                    }
                }
                (_, shape) => {
                    if shape != Shape::Wrong {
                        let (rule, help) = demand.words();
                        let message = format!("{rule}, not {}", self.types.shown(operand));
                        self.error(at, message, help);
                    }
                    if let Demand::Index { result, .. } | Demand::Field { result, .. } = demand {
                        self.fit(at, &"the result", WRONG, result);
                    }
                }
            }
        }
    }

    /// Takes up the demands whose operands have got a type.
    pub(super) fn settle(&mut self) {
        while let Some(operand) = self.types.bound.pop() {
            for (at, demand) in self.waiting.remove(&operand).unwrap_or_default() {
                self.demand(at, operand, demand);
            }
        }
    }

    /// Asks for a type where a demand still waits for an input or for `decode_json`.
    pub(super) fn settle_conversions(&mut self) {
        self.settle();
        let mut usual = Vec::new();
        for (name, ty) in self.conversions.clone() {
            let own = self.scopes.input(name).and_then(|input| input.usual_type());
            usual.push((&self.tree.names[name], ty, own));
        }
        for (name, ty, own) in &usual {
            if own.is_some() && self.types.get(*ty).0 == Shape::Open {
                let wanted = self.declared((0, name.span), own.as_ref());
                self.fit((0, name.span), &"the input", *ty, wanted);
                self.settle();
            }
        }
        for (name, ty, _) in usual {
            let mut open = Vec::new();
            if self.types.open_parts(ty, 0, &mut open).is_err() {
                return self.too_large((0, name.span));
            }
            let mut waiting = open.iter().filter_map(|ty| self.waiting.remove(ty)).flatten();
            if let Some((at, _)) = waiting.find(|(_, demand)| demand.needs_a_type()) {
                let message =
                    format!("the type of the {} is needed here", name.set.mention(&name.path));
                let help = "put it into a variable with a type, as in `$db struct{port int} = …`";
                self.error(at, message, help);
            }
        }
    }
}
