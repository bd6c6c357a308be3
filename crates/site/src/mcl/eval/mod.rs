//! Evaluates a checked program. A variable is computed when something needs it, once in its frame.
//!
//! A preview also tries the code behind an unknown condition. That code declares nothing, but it
//! shows where secrets and the values of other hosts can go.
//!
//! A loop or a resource that needs no live value is fixed: it declares the same until an input
//! changes. The caller can keep such results, and the next evaluation then skips their statements.
//!
//! When a live value changes, the rest of the role is evaluated again as a whole. Updating single
//! expressions, as a spreadsheet does, would compute less. But it could produce a half-updated
//! graph, and previews would need a second evaluator.

mod expressions;
mod statements;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use super::Program;
use super::fault::{Cause, Fault, Outcome};
use super::frames::{Depth, FrameId, Frames};
use super::scope::Meaning;
use super::syntax::{BlockId, Body, DefinitionId, Expr, Key, LambdaId, NameId, Statement};
use super::value::{BYTES_MAX, Data, Origin, Origins, Value};
use super::world::World;
use quorate_base::diag::{Diagnostic, Span};
use quorate_kinds::kind::Kind;
use quorate_template::Work;

/// The cost of one expression. An evaluation can take about eight million.
pub(super) const STEP: usize = 32;
/// How many places get a warning, and how many an error.
const FINDINGS_MAX: usize = 100;

/// What a program declares on one host.
#[derive(Default)]
pub(crate) struct Evaluation {
    pub(crate) declared: Vec<Declared>,
    /// The resources behind an unknown condition, list or name.
    pub(crate) left_out: Vec<Resource>,
    /// Whether any statement is left out.
    pub(crate) is_partial: bool,
    pub(crate) errors: BTreeMap<Span, Diagnostic>,
    pub(crate) warnings: BTreeMap<Span, Diagnostic>,
    /// The place and the result of each condition.
    pub(crate) branches: BTreeSet<(usize, bool)>,
}

pub(crate) enum Declared {
    Resource(Resource),
    Edge(End, Edge),
    /// The sender with its key, and the receiver with its field.
    Send(Box<[(End, Arc<str>); 2]>),
    /// The resources and edges of a fixed statement.
    Fixed(Place, Vec<Declared>),
    /// A fixed statement whose result the caller has kept.
    Kept(Place),
}

/// The way to a statement outside of all loops: each `include` and `if` around it, and then the
/// statement itself. Each of them is a block and an index.
pub(crate) type Place = Vec<(BlockId, usize)>;

/// Tells whether the caller has kept the result of a statement.
pub(crate) type IsKept<'a> = &'a dyn Fn(&Place) -> bool;

/// A resource statement, or a `collect`. Each value has the origins of its parts.
pub(crate) struct Resource {
    pub(crate) collects: bool,
    pub(crate) end: End,
    pub(crate) entries: Arc<[Entry]>,
    pub(crate) edges: Vec<Edge>,
    /// The directory at which its relative paths start.
    pub(crate) module: Arc<str>,
    /// The innermost include around it.
    pub(crate) used_at: Option<Span>,
}

#[derive(Clone)]
pub(crate) struct End {
    pub(crate) kind: &'static Kind,
    pub(crate) names: Value,
    pub(crate) span: Span,
}

#[derive(PartialEq)]
pub(crate) struct Entry {
    pub(crate) key: Key,
    pub(crate) value: Value,
    pub(crate) span: Span,
}

pub(crate) struct Edge {
    /// Whether the owner of the edge runs before `other`.
    pub(crate) comes_first: bool,
    pub(crate) notify: bool,
    pub(crate) other: End,
}

impl End {
    /// Each name. There is none if they are unknown.
    pub(crate) fn each(&self) -> &[Value] {
        match &self.names.data {
            Data::Unknown => &[],
            Data::List(items) => items,
            _ => std::slice::from_ref(&self.names),
        }
    }
}

#[derive(Clone)]
enum Slot<'a> {
    /// The argument of a class, and the frame of its include.
    Argument(&'a Expr, FrameId),
    Computed(Outcome),
    /// Computed from a live value.
    Live(Outcome),
    Included(FrameId),
}

pub(super) struct Evaluator<'a> {
    pub(super) program: &'a Program,
    pub(super) world: &'a mut dyn World,
    /// Each compiled pattern with its size.
    pub(super) patterns: BTreeMap<String, (regex::Regex, usize)>,
    work: &'a mut Work,
    frames: Frames<'a, Slot<'a>>,
    depth: Depth,
    /// Whether the current statement is behind an unknown condition.
    is_trial: bool,
    /// `None` if no result can be kept, as inside a loop.
    is_kept: Option<IsKept<'a>>,
    place: Place,
    /// How often a live value has been read, directly or through a variable.
    pub(super) live_reads: usize,
    result: Evaluation,
}

impl Program {
    /// Evaluates a program that has compiled without errors.
    pub(crate) fn evaluate(
        &self,
        world: &mut dyn World,
        is_kept: IsKept<'_>,
        work: &mut Work,
    ) -> Evaluation {
        // A send changes the resource of another statement.
        let has_sends = self.statements().any(|it| matches!(it, Statement::Send(_)));
        let can_keep = !world.is_preview() && !has_sends;
        let mut evaluator = Evaluator {
            program: self,
            world,
            patterns: BTreeMap::new(),
            work,
            frames: Frames::new(&self.tree),
            depth: Depth::default(),
            is_trial: false,
            is_kept: can_keep.then_some(is_kept),
            place: Place::new(),
            live_reads: 0,
            result: Evaluation::default(),
        };
        evaluator.block(evaluator.frames.of_file(self.main));
        evaluator.result
    }
}

/// The fault for something that the check rules out.
fn unchecked() -> Fault {
    Fault::fatal("the check has missed a mistake here", "report this as a fault of quorate")
}

impl<'a> Evaluator<'a> {
    /// Pays for one value of this size, or for as much work.
    pub(super) fn pay(&mut self, bytes: usize) -> Outcome<()> {
        self.work.charge_bytes(bytes.min(BYTES_MAX));
        if bytes > BYTES_MAX || self.work.is_spent() { Err(Fault::too_much()) } else { Ok(()) }
    }

    /// Reads all parts of a value. See [`Value::as_whole`].
    pub(super) fn whole(&mut self, value: &Value) -> Outcome {
        let (whole, bytes) = value.as_whole();
        self.pay(if bytes > BYTES_MAX { bytes } else { bytes / 8 }).map(|()| whole)
    }

    /// Says whether other hosts choose any part of what a preview has tried.
    pub(super) fn foreign_part(&mut self, tried: &Outcome) -> Origins {
        let whole = tried.as_ref().ok().and_then(|value| self.whole(value).ok());
        whole
            .filter(|it| it.origins.has_other_hosts())
            .map(|_| Origins::of(Origin::OtherHosts))
            .unwrap_or_default()
    }

    fn step(&mut self) -> Outcome<()> {
        match self.depth.excess() {
            Some(message) => Err(Fault::fatal(message, "make the chain shorter")),
            None => self.pay(STEP),
        }
    }

    /// Runs a part that needs as much stack as `levels` expressions.
    pub(super) fn deeper<T>(
        &mut self,
        levels: usize,
        run: impl FnOnce(&mut Self) -> Outcome<T>,
    ) -> Outcome<T> {
        self.depth.levels += levels;
        let result = self.step().and_then(|()| run(self));
        self.depth.levels -= levels;
        result
    }

    /// Rejects a secret or an output in a place that decides the structure.
    pub(super) fn public(&self, place: &dyn Display, origins: &Origins) -> Outcome<()> {
        if origins.private().next().is_none() {
            return Ok(());
        }
        let message = format!("{place} cannot read {}", self.world.private_names(origins));
        Err(Fault::fatal(message, "use a variable, a label or a fact"))
    }

    pub(super) fn warn(&mut self, found: Diagnostic) {
        if self.result.warnings.len() < FINDINGS_MAX {
            self.result.warnings.entry(found.span).or_insert(found);
        }
    }

    fn placed(&mut self, frame: FrameId, span: Span, fault: Fault) -> Fault {
        if fault.found.span.line > 0 {
            return fault;
        }
        self.work.charge_bytes(8 * STEP);
        let found = self.frames.with_uses(frame, fault.diagnostic(span));
        fault.saying(found)
    }

    fn report(&mut self, fault: &Fault) {
        if self.result.errors.len() < FINDINGS_MAX && fault.cause != Cause::Unknown {
            self.result.errors.entry(fault.found.span).or_insert_with(|| (*fault.found).clone());
        }
    }

    fn open(
        &mut self,
        block: BlockId,
        outer: FrameId,
        user: Option<(FrameId, Span)>,
        parameters: impl IntoIterator<Item = Slot<'a>>,
    ) -> FrameId {
        self.work.charge_bytes(self.frames.bytes(block));
        let frame = self.frames.open(block, Some(outer), user);
        for (index, parameter) in parameters.into_iter().enumerate() {
            *self.frames.slot(frame, index) = Some(parameter);
        }
        frame
    }

    fn follow(&mut self, mut frame: FrameId, name: NameId) -> Outcome<(FrameId, DefinitionId)> {
        let route = &self.program.scopes.routes[name];
        let Meaning::Definition(id) = route.meaning else { return Err(unchecked()) };
        for include in &route.includes {
            frame = self.included(self.frames.home(frame, *include), *include)?;
        }
        Ok((self.frames.home(frame, id), id))
    }

    fn included(&mut self, frame: FrameId, id: DefinitionId) -> Outcome<FrameId> {
        let definitions = &self.program.tree.definitions;
        let include = &definitions[id];
        if let Some(Slot::Included(inner)) = self.frames.slot(frame, include.slot) {
            return Ok(*inner);
        }
        let Body::Include(class, arguments) = &include.body else { return Err(unchecked()) };
        let (home, class) = self.deeper(1, |it| it.follow(frame, *class))?;
        let Body::Class(body) = definitions[class].body else { return Err(unchecked()) };
        let arguments = arguments.iter().map(|argument| Slot::Argument(argument, frame));
        let inner = self.open(body, home, Some((frame, include.span)), arguments);
        *self.frames.slot(frame, include.slot) = Some(Slot::Included(inner));
        Ok(inner)
    }

    fn variable(&mut self, frame: FrameId, name: NameId) -> Outcome {
        let Program { tree, scopes, conversions, .. } = self.program;
        let (home, id) = match &scopes.routes[name].meaning {
            Meaning::Constant(value) => return Ok(value.clone()),
            Meaning::Input(input) => {
                return self.world.input(input, conversions.get(&name).ok_or_else(unchecked)?);
            }
            _ => self.follow(frame, name)?,
        };
        let definition = &tree.definitions[id];
        let (expr, frame) = match (&*self.frames.slot(home, definition.slot), &definition.body) {
            (Some(Slot::Computed(outcome)), _) => return outcome.clone(),
            (Some(Slot::Live(outcome)), _) => {
                self.live_reads += 1;
                return outcome.clone();
            }
            (Some(Slot::Argument(expr, frame)), _) => (*expr, *frame),
            (_, Body::Variable(_, expr)) => (expr, home),
            _ => return Err(unchecked()),
        };
        let live_reads = self.live_reads;
        let outcome = self.used(frame, expr);
        let slot = if self.live_reads == live_reads { Slot::Computed } else { Slot::Live };
        *self.frames.slot(home, definition.slot) = Some(slot(outcome.clone()));
        outcome
    }

    /// Evaluates the body of a variable or a function.
    fn used(&mut self, frame: FrameId, body: &'a Expr) -> Outcome {
        self.depth.uses += 1;
        let outcome = self.expr(frame, body);
        self.depth.uses -= 1;
        outcome
    }

    fn run(
        &mut self,
        (id, home): (LambdaId, FrameId),
        arguments: Vec<Value>,
        user: (FrameId, Span),
    ) -> Outcome {
        let lambda = &self.program.tree.lambdas[id];
        let arguments = arguments.into_iter().map(|value| Slot::Computed(Ok(value)));
        let frame = self.open(lambda.block, home, Some(user), arguments);
        self.used(frame, &lambda.body)
    }

    /// Calls a value.
    pub(super) fn apply(
        &mut self,
        function: &Value,
        arguments: Vec<Value>,
        user: (FrameId, Span),
    ) -> Outcome {
        let Data::Function(id, home) = function.data else {
            let all = self.whole(&arguments.into())?;
            return Err(function.is_not("a function").with(&all.origins));
        };
        decided_by(self.run((id, home), arguments, user), &function.origins)
    }
}

/// Adds the origins of what has led to a value or a fault.
pub(super) fn decided_by(outcome: Outcome, origins: &Origins) -> Outcome {
    match outcome {
        Ok(value) => Ok(value.with(origins)),
        Err(fault) => Err(fault.with(origins)),
    }
}
