//! The types of one check, and their unification.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use super::LEVELS_MAX;
use super::syntax::Type;
use quorate_template::Work;

pub(super) type TypeId = usize;

/// The type of an expression with a mistake. It fits every type, and so causes no second error.
pub(super) const WRONG: TypeId = 0;
pub(super) const BOOL: TypeId = 1;
pub(super) const STR: TypeId = 2;
pub(super) const INT: TypeId = 3;
pub(super) const FLOAT: TypeId = 4;

/// The cost of one step of a check. A check can take about four million.
pub(super) const STEP: usize = 64;
/// How many parts of a type a message shows.
const SHOWN_MAX: usize = 40;

/// The outermost level of a type.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Shape {
    Open,
    Wrong,
    Bool,
    Str,
    Int,
    Float,
    List,
    Map,
    /// With the name of each part.
    Struct(Rc<[Arc<str>]>),
    /// The last part is the result.
    Function,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Clash {
    Differs,
    ContainsItself,
    TooLarge,
}

struct Node {
    shape: Shape,
    parts: Rc<[TypeId]>,
    /// The type that this one has turned out to be, or else itself.
    same: TypeId,
}

pub(super) struct Types {
    nodes: Vec<Node>,
    /// The open types that were bound since the caller emptied the list.
    pub(super) bound: Vec<TypeId>,
    pub(super) work: Work,
}

impl Types {
    pub(super) fn new() -> Self {
        let mut types = Types { nodes: Vec::new(), bound: Vec::new(), work: Work::default() };
        for shape in [Shape::Wrong, Shape::Bool, Shape::Str, Shape::Int, Shape::Float] {
            types.add(shape, &[]);
        }
        types
    }

    pub(super) fn add(&mut self, shape: Shape, parts: &[TypeId]) -> TypeId {
        self.work.charge_bytes(STEP + size_of_val(parts));
        self.nodes.push(Node { shape, parts: parts.into(), same: self.nodes.len() });
        self.nodes.len() - 1
    }

    pub(super) fn open(&mut self) -> TypeId {
        self.add(Shape::Open, &[])
    }

    pub(super) fn root(&mut self, mut id: TypeId) -> TypeId {
        while self.nodes[id].same != id {
            self.nodes[id].same = self.nodes[self.nodes[id].same].same;
            id = self.nodes[id].same;
        }
        id
    }

    pub(super) fn get(&mut self, id: TypeId) -> (Shape, Rc<[TypeId]>) {
        let root = self.root(id);
        (self.nodes[root].shape.clone(), self.nodes[root].parts.clone())
    }

    /// Adds a written type. `letters` has the open types, and `keys` gets the keys of its maps.
    pub(super) fn of(
        &mut self,
        written: &Type,
        letters: &mut BTreeMap<char, TypeId>,
        keys: &mut Vec<TypeId>,
    ) -> TypeId {
        let (shape, parts): (Shape, Vec<&Type>) = match written {
            Type::Bool => return BOOL,
            Type::Str => return STR,
            Type::Int => return INT,
            Type::Float => return FLOAT,
            Type::Open(letter) => return *letters.entry(*letter).or_insert_with(|| self.open()),
            Type::List(item) => (Shape::List, vec![item]),
            Type::Map(parts) => (Shape::Map, parts.iter().collect()),
            Type::Function(parts) => (Shape::Function, parts.iter().collect()),
            Type::Struct(fields) => {
                let names = fields.iter().map(|(name, _)| name.clone()).collect();
                (Shape::Struct(names), fields.iter().map(|(_, ty)| ty).collect())
            }
        };
        let parts: Vec<TypeId> =
            parts.into_iter().map(|part| self.of(part, letters, keys)).collect();
        keys.extend(parts.first().filter(|_| shape == Shape::Map));
        self.add(shape, &parts)
    }

    /// Writes up to `room` parts of a type. `open` stands for the rest, and for what is not known.
    pub(super) fn written(&mut self, id: TypeId, open: &Type, room: &mut usize) -> Type {
        let Some(left) = room.checked_sub(1) else { return open.clone() };
        *room = left;
        let (shape, parts) = self.get(id);
        self.work.charge_bytes(STEP * parts.len());
        let mut parts: Vec<Type> =
            parts.iter().map(|part| self.written(*part, open, room)).collect();
        match shape {
            Shape::Open | Shape::Wrong => open.clone(),
            Shape::Bool => Type::Bool,
            Shape::Str => Type::Str,
            Shape::Int => Type::Int,
            Shape::Float => Type::Float,
            Shape::List => Type::List(parts.remove(0).into()),
            Shape::Map => Type::Map([parts.remove(0), parts.remove(0)].into()),
            Shape::Struct(names) => Type::Struct(names.iter().cloned().zip(parts).collect()),
            Shape::Function => Type::Function(parts),
        }
    }

    pub(super) fn shown(&mut self, id: TypeId) -> String {
        format!("`{}`", self.written(id, &Type::Open('?'), &mut { SHOWN_MAX }))
    }

    fn step(&mut self, level: usize) -> Result<(), Clash> {
        self.work.charge_bytes(STEP / 2);
        if level >= LEVELS_MAX || self.work.is_spent() { Err(Clash::TooLarge) } else { Ok(()) }
    }

    /// Makes two types equal.
    pub(super) fn unify(
        &mut self,
        first: TypeId,
        second: TypeId,
        level: usize,
    ) -> Result<(), Clash> {
        let [first, second] = [self.root(first), self.root(second)];
        if first == second {
            return Ok(());
        }
        self.step(level)?;
        match (self.get(first), self.get(second)) {
            (_, (Shape::Open, _)) => self.bind(second, first),
            ((Shape::Open, _), _) => self.bind(first, second),
            ((Shape::Wrong, _), (_, parts)) | ((_, parts), (Shape::Wrong, _)) => {
                parts.iter().try_for_each(|part| self.unify(*part, WRONG, level + 1))
            }
            ((shape, parts), (other, others)) if shape == other && parts.len() == others.len() => {
                parts
                    .iter()
                    .zip(&*others)
                    .try_for_each(|(part, other)| self.unify(*part, *other, level + 1))
            }
            _ => Err(Clash::Differs),
        }
    }

    fn bind(&mut self, open: TypeId, to: TypeId) -> Result<(), Clash> {
        let mut inside = Vec::new();
        let found = self.open_parts(to, 0, &mut inside);
        let result = if inside.contains(&open) { Err(Clash::ContainsItself) } else { found };
        self.nodes[open].same = if result.is_ok() { to } else { WRONG };
        self.bound.push(open);
        result
    }

    pub(super) fn open_parts(
        &mut self,
        id: TypeId,
        level: usize,
        all: &mut Vec<TypeId>,
    ) -> Result<(), Clash> {
        self.step(level)?;
        let (shape, parts) = self.get(id);
        if shape == Shape::Open {
            all.push(self.root(id));
        }
        parts.iter().try_for_each(|part| self.open_parts(*part, level + 1, all))
    }

    /// Whether any type has too many levels. A type still grows when its open parts are bound.
    pub(super) fn has_deep_type(&mut self) -> bool {
        let mut heights = vec![0; self.nodes.len()];
        (0..heights.len()).any(|id| self.height(id, 0, &mut heights) > LEVELS_MAX)
    }

    fn height(&mut self, id: TypeId, level: usize, heights: &mut [usize]) -> usize {
        let id = self.root(id);
        if heights[id] == 0 && level <= LEVELS_MAX {
            let parts = self.nodes[id].parts.clone();
            heights[id] =
                1 + parts.iter().map(|it| self.height(*it, level + 1, heights)).max().unwrap_or(0);
        }
        heights[id]
    }
}
