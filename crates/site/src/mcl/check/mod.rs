//! Infers the types of a program. A variable is checked once in its frame. A class or a named
//! function gets a new frame for each use.
//!
//! This file follows names, `statements` and `expressions` have the rules, and `demands` has the
//! rules that wait for a type.
//!
//! A type error in an unused class or function goes unnoticed, because a definition is checked
//! where it is used.

mod demands;
mod expressions;
mod statements;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use self::demands::{Demand, Waiting};
use super::LEVELS_MAX;
use super::fault::TOO_MUCH;
use super::frames::{Depth, FrameId, Frames};
use super::scope::{Meaning, Scopes};
use super::syntax::{BlockId, Body, DefinitionId, Expr, NameId, Tree, Type};
use super::types::{Clash, FLOAT, INT, STEP, STR, TypeId, Types, WRONG};
use super::world::Input;
use crate::yaml::findings::{FOUND_MAX, Findings};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::counted;

/// How many errors get a search for a similar name.
const SEARCHES_MAX: usize = 50;

#[derive(Clone, Copy)]
enum Slot {
    Type(TypeId),
    /// The frame of an included class. `None` after an error.
    Included(Option<FrameId>),
}

/// A place in one use of a block.
type At = (FrameId, Span);

struct Checker<'a> {
    tree: &'a Tree,
    scopes: &'a Scopes,
    frames: Frames<'a, Slot>,
    types: Types,
    /// The demands that wait for each open type.
    waiting: BTreeMap<TypeId, Vec<Waiting<'a>>>,
    inputs: BTreeMap<&'a Input, TypeId>,
    conversions: BTreeMap<NameId, TypeId>,
    /// The top blocks of the files that have a use.
    files: Vec<BlockId>,
    depth: Depth,
    has_stopped: bool,
    /// Each place gets one error, however many uses it has.
    reported: BTreeSet<Span>,
    sink: &'a mut Findings,
}

/// Checks a program, and returns the type of each conversion.
pub(super) fn program(
    tree: &Tree,
    scopes: &Scopes,
    main: BlockId,
    sink: &mut Findings,
) -> BTreeMap<NameId, Type> {
    let mut checker = Checker {
        tree,
        scopes,
        frames: Frames::new(tree),
        types: Types::new(),
        waiting: BTreeMap::new(),
        inputs: BTreeMap::new(),
        conversions: BTreeMap::new(),
        files: vec![main],
        depth: Depth::default(),
        has_stopped: false,
        reported: BTreeSet::new(),
        sink,
    };
    let start = tree.file_of(main).span;
    let start = (checker.frames.of_file(main), Span { end: start.start, ..start });
    let mut done = BTreeSet::new();
    while let Some(top) = checker.files.pop() {
        if done.insert(top) {
            checker.block((checker.frames.of_file(top), start.1));
        }
    }
    checker.settle_conversions();
    if checker.sink.errors == 0 && (checker.types.work.is_spent() || checker.types.has_deep_type())
    {
        checker.too_large(start);
    }
    let Checker { conversions, mut types, sink, .. } = checker;
    let sound = conversions.into_iter().filter(|_| sink.errors == 0);
    sound.map(|(name, ty)| (name, types.written(ty, &Type::Str, &mut { usize::MAX }))).collect()
}

impl<'a> Checker<'a> {
    fn report(&mut self, frame: FrameId, found: Diagnostic) -> TypeId {
        self.types.work.charge_bytes(16 * STEP);
        if !self.has_stopped && self.reported.insert(found.span) {
            self.sink.add(self.frames.with_uses(frame, found));
            self.has_stopped = self.sink.errors >= FOUND_MAX;
        }
        WRONG
    }

    fn error(&mut self, (frame, span): At, message: String, help: &str) -> TypeId {
        self.report(frame, Diagnostic::error(span, message).with_help(help))
    }

    /// Pays for one step. The first step beyond a limit ends the check.
    fn goes_on(&mut self, at: At) -> bool {
        self.types.work.charge_bytes(STEP);
        if let Some(message) = self.depth.excess() {
            self.error(at, message, "make the chain shorter");
            self.has_stopped = true;
        } else if self.types.work.is_spent() {
            self.error(
                at,
                TOO_MUCH.to_owned(),
                "each use of a class or a `func` is checked anew; use fewer",
            );
            self.has_stopped = true;
        }
        !self.has_stopped
    }

    fn too_large(&mut self, at: At) {
        if self.goes_on(at) {
            self.error(at, format!("a type has more than {LEVELS_MAX} levels"), "use flatter data");
        }
    }

    /// Makes `found` the type `wanted`. Returns that type, or [`WRONG`].
    fn fit(&mut self, at: At, subject: &dyn Display, found: TypeId, wanted: TypeId) -> TypeId {
        match self.types.unify(wanted, found, 0) {
            Ok(()) => return wanted,
            Err(Clash::TooLarge) => self.too_large(at),
            Err(Clash::ContainsItself) => {
                let message = format!("the type of {subject} would contain itself");
                self.error(at, message, "a variable has one type; use a named `func` for several");
            }
            Err(Clash::Differs) => {
                let help = match (self.types.root(found), self.types.root(wanted)) {
                    (INT, STR) => "put a literal in quotes, or use `convert.int_to_str`",
                    (STR, INT) => "remove the quotes, or use `convert.str_to_int`",
                    (INT, FLOAT) => "write a literal like 2.0, or use `convert.to_float`",
                    (FLOAT, INT) => "use `convert.to_int`; `/` always gives a float",
                    (_, STR) => "convert it to a string with `fmt.printf(\"%v\", …)`",
                    _ => "give both the same type; nothing converts by itself",
                };
                let [found, wanted] = [found, wanted].map(|ty| self.types.shown(ty));
                self.error(at, format!("{subject} must be {wanted}, but is {found}"), help);
            }
        }
        WRONG
    }

    fn expect(
        &mut self,
        frame: FrameId,
        subject: &dyn Display,
        expr: &'a Expr,
        wanted: TypeId,
    ) -> TypeId {
        let found = self.expr(frame, expr);
        self.fit((frame, expr.span), subject, found, wanted)
    }

    /// The written type, or else an open one.
    fn declared(&mut self, at: At, written: Option<&Type>) -> TypeId {
        let Some(written) = written else { return self.types.open() };
        let mut keys = Vec::new();
        let ty = self.types.of(written, &mut BTreeMap::new(), &mut keys);
        keys.into_iter().for_each(|key| self.demand(at, key, Demand::Key));
        ty
    }

    /// Opens a frame, and returns it with the types of its parameters.
    fn open(&mut self, block: BlockId, outer: FrameId, user: Option<At>) -> (FrameId, Vec<TypeId>) {
        let tree = self.tree;
        self.types.work.charge_bytes(self.frames.bytes(block));
        let frame = self.frames.open(block, Some(outer), user);
        let parameters = &tree.blocks[block].definitions[..tree.blocks[block].parameters];
        (frame, parameters.iter().map(|id| self.variable(frame, *id)).collect())
    }

    /// Checks the arguments of a call or an include. Returns whether they fit.
    fn pass(&mut self, at: At, name: &str, arguments: &'a [Expr], parameters: &[TypeId]) -> bool {
        if arguments.len() != parameters.len() {
            self.miscounted(at, name, counted(parameters.len(), "argument"), arguments);
            return false;
        }
        let mut fit = true;
        for (number, (argument, wanted)) in (1..).zip(arguments.iter().zip(parameters)) {
            fit &= self.expect(
                at.0,
                &format_args!("argument {number} of `{name}`"),
                argument,
                *wanted,
            ) != WRONG;
        }
        fit
    }

    fn miscounted(&mut self, at: At, name: &str, wanted: String, arguments: &'a [Expr]) -> TypeId {
        let message = format!("`{name}` takes {wanted}, but gets {}", arguments.len());
        self.error(at, message, "pass one argument for each parameter");
        self.unused(at.0, arguments)
    }

    /// Checks the expressions inside a wrong one.
    fn unused(&mut self, frame: FrameId, exprs: &'a [Expr]) -> TypeId {
        for expr in exprs {
            self.expr(frame, expr);
        }
        WRONG
    }

    /// Follows a name to its definition, and to the frame that has it. Reports an unknown name.
    fn follow(&mut self, from: FrameId, name: NameId) -> Option<(FrameId, DefinitionId)> {
        let route = &self.scopes.routes[name];
        let Meaning::Definition(id) = route.meaning else {
            self.unknown(from, name);
            return None;
        };
        let mut frame = from;
        for include in &route.includes {
            frame = self.included(self.frames.home(frame, *include), *include)?;
        }
        Some((self.frames.home(frame, id), id))
    }

    fn unknown(&mut self, frame: FrameId, id: NameId) {
        let name = &self.tree.names[id];
        if let Meaning::Unknown(at, scope) = self.scopes.routes[id].meaning
            && !self.reported.contains(&name.span)
        {
            let searches = self.reported.len() < SEARCHES_MAX;
            self.report(frame, self.scopes.unknown(self.tree, name, (at, scope), searches));
        }
    }

    fn variable(&mut self, frame: FrameId, id: DefinitionId) -> TypeId {
        let definition = &self.tree.definitions[id];
        if let Some(Slot::Type(ty)) = *self.frames.slot(frame, definition.slot) {
            return ty;
        }
        let (Body::Parameter(written) | Body::Variable(written, _)) = &definition.body else {
            return WRONG;
        };
        let ty = self.declared((frame, definition.span), written.as_ref());
        if let Body::Variable(_, value) = &definition.body {
            self.depth.uses += 1;
            self.expect(frame, &format_args!("`${}`", definition.name), value, ty);
            self.depth.uses -= 1;
        }
        *self.frames.slot(frame, definition.slot) = Some(Slot::Type(ty));
        ty
    }

    /// The frame of an include. Its statements are checked when the include has its turn.
    fn included(&mut self, frame: FrameId, id: DefinitionId) -> Option<FrameId> {
        let tree = self.tree;
        let definition = &tree.definitions[id];
        if let Some(Slot::Included(inner)) = *self.frames.slot(frame, definition.slot) {
            return inner;
        }
        let Body::Include(class, arguments) = &definition.body else { return None };
        let at = (frame, definition.span);
        self.depth.uses += 1;
        let inner = if self.goes_on(at)
            && let Some((home, found)) = self.follow(frame, *class)
            && let Body::Class(body) = tree.definitions[found].body
        {
            let (inner, parameters) = self.open(body, home, Some(at));
            self.pass(at, &tree.names[*class].path, arguments, &parameters);
            Some(inner)
        } else {
            self.unused(frame, arguments);
            None
        };
        self.depth.uses -= 1;
        *self.frames.slot(frame, definition.slot) = Some(Slot::Included(inner));
        inner
    }
}
