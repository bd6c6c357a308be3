//! Turns statements into declarations. After an error, the evaluation goes on with the next one.

use super::{Declared, Edge, End, Entry, Evaluator, IsKept, Resource, STEP, Slot, unchecked};
use crate::mcl::fault::{Fault, Outcome};
use crate::mcl::frames::FrameId;
use crate::mcl::syntax::{self, BlockId, DefinitionId, Expr, Key, Setting, Statement, Word};
use crate::mcl::value::{Data, Value};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::{listed, shown_up_to};
use quorate_kinds::kind;

/// How many characters of the message of a `panic` are shown.
const MESSAGE_MAX: usize = 500;

impl<'a> Evaluator<'a> {
    pub(super) fn block(&mut self, frame: FrameId) {
        self.depth.levels += 1;
        let block = self.frames.block(frame);
        for (index, statement) in self.program.tree.blocks[block].statements.iter().enumerate() {
            if self.work.is_spent() {
                break;
            }
            self.place.push((block, index));
            match (statement, self.is_kept) {
                (Statement::For { .. } | Statement::Resource(_), Some(is_kept)) => {
                    self.is_kept = None;
                    self.unless_kept(frame, statement, is_kept);
                    self.is_kept = Some(is_kept);
                }
                _ => self.statement(frame, statement),
            }
            self.place.pop();
        }
        self.depth.levels -= 1;
    }

    fn unless_kept(&mut self, frame: FrameId, statement: &'a Statement, is_kept: IsKept<'_>) {
        if is_kept(&self.place) {
            return self.result.declared.push(Declared::Kept(self.place.clone()));
        }
        let (first, live_reads) = (self.result.declared.len(), self.live_reads);
        self.statement(frame, statement);
        let declared = &mut self.result.declared;
        // The rules of a program are numbered and merged, so none stands alone.
        let collects = |one: &Declared| matches!(one, Declared::Resource(it) if it.collects);
        if self.live_reads == live_reads && !declared[first..].iter().any(collects) {
            let own = declared.split_off(first);
            declared.push(Declared::Fixed(self.place.clone(), own));
        }
    }

    fn statement(&mut self, frame: FrameId, statement: &'a Statement) {
        let result = match statement {
            Statement::Include(id) => self.include(frame, *id),
            Statement::Panic(span, arguments) => self.panic(frame, *span, arguments),
            Statement::If(head, then, otherwise) => {
                self.branches(frame, head, [Some(*then), *otherwise])
            }
            Statement::For { items, body, .. } => self.each(frame, items, *body),
            Statement::Resource(resource) => self.resource(frame, resource),
            Statement::Edges(ends) => self.edges(frame, ends),
            Statement::Send(ends) => self.send(frame, ends),
        };
        self.note(result);
    }

    fn note(&mut self, result: Outcome<()>) {
        if let Err(fault) = result
            && !self.is_trial
        {
            self.report(&fault);
        }
    }

    /// Evaluates what decides the structure. A secret there is an error also in a trial.
    fn structural(
        &mut self,
        frame: FrameId,
        place: &str,
        expr: &'a Expr,
        reads_parts: bool,
    ) -> Outcome {
        let value = self.expr(frame, expr)?;
        let value = if reads_parts { self.whole(&value) } else { Ok(value) };
        value.and_then(|value| self.public(&place, &value.origins).map(|()| value)).map_err(
            |fault| {
                let fault = self.placed(frame, expr.span, fault);
                self.report(&fault);
                fault
            },
        )
    }

    /// Like [`Self::structural`]. If the value is unknown, its statement counts as left out.
    fn head(&mut self, frame: FrameId, place: &str, expr: &'a Expr, reads_parts: bool) -> Outcome {
        let value = self.structural(frame, place, expr, reads_parts)?;
        self.leave_out(&value, expr.span);
        Ok(value)
    }

    fn leave_out(&mut self, value: &Value, span: Span) -> bool {
        if value.is_unknown() && !self.is_trial && self.world.is_preview() {
            self.result.is_partial = true;
            let live = listed(value.origins.live());
            let found = Diagnostic::warning(
                span,
                format!("the preview leaves this out, because it needs {live}"),
            );
            self.warn(found.with_help("`quorate graph` without a file shows what the agent runs"));
        }
        value.is_unknown()
    }

    fn enter(
        &mut self,
        frame: FrameId,
        block: BlockId,
        variables: impl IntoIterator<Item = Value>,
    ) {
        let inner =
            self.open(block, frame, None, variables.into_iter().map(|it| Slot::Computed(Ok(it))));
        self.block(inner);
    }

    fn try_out(&mut self, frame: FrameId, block: BlockId, variables: Vec<Value>) {
        if self.world.is_preview() {
            let was_trial = std::mem::replace(&mut self.is_trial, true);
            self.enter(frame, block, variables);
            self.is_trial = was_trial;
        }
    }

    fn declare(&mut self, declared: Declared) {
        self.work.charge_bytes(4 * STEP);
        match declared {
            Declared::Resource(it) if self.is_trial || it.end.names.is_unknown() => {
                self.result.left_out.push(it)
            }
            _ if self.is_trial => {}
            _ => self.result.declared.push(declared),
        }
    }

    fn include(&mut self, frame: FrameId, id: DefinitionId) -> Outcome<()> {
        let span = self.program.tree.definitions[id].span;
        let inner = self.included(frame, id).map_err(|fault| self.placed(frame, span, fault))?;
        self.depth.uses += 1;
        self.block(inner);
        self.depth.uses -= 1;
        Ok(())
    }

    fn panic(&mut self, frame: FrameId, span: Span, arguments: &'a [Expr]) -> Outcome<()> {
        let mut reason = self.head(frame, "`panic`", &arguments[0], false)?;
        if !(reason.data == Data::Bool(true)
            || matches!(&reason.data, Data::Str(text) if !text.is_empty()))
        {
            return Ok(());
        }
        if let Some(message) = arguments.get(1) {
            reason = self.structural(frame, "`panic`", message, false)?;
        }
        let message = match &reason.data {
            Data::Bool(_) => "the condition is true".to_owned(),
            Data::Str(text) if reason.origins.is_empty() => shown_up_to(text, MESSAGE_MAX),
            _ => format!(
                "the message is hidden, because it is made from {}",
                listed(reason.origins.live())
            ),
        };
        let fault = Fault::fatal(
            format!("panic: {message}"),
            "correct the values that this statement tests",
        );
        Err(self.placed(frame, span, fault))
    }

    fn branches(
        &mut self,
        frame: FrameId,
        head: &'a Expr,
        blocks: [Option<BlockId>; 2],
    ) -> Outcome<()> {
        let Data::Bool(holds) = self.head(frame, "`if`", head, false)?.data else {
            for block in blocks.into_iter().flatten() {
                self.try_out(frame, block, Vec::new());
            }
            return Ok(());
        };
        if let Some(block) = blocks[usize::from(!holds)] {
            self.enter(frame, block, []);
        }
        Ok(())
    }

    fn each(&mut self, frame: FrameId, head: &'a Expr, body: BlockId) -> Outcome<()> {
        let all = self.head(frame, "a loop", head, false)?;
        if all.is_unknown() {
            self.try_out(frame, body, vec![all; 2]);
            return Ok(());
        }
        for index in 0..all.length()? {
            let pair = match &all.data {
                _ if self.work.is_spent() => break,
                Data::Map(entries) => entries[index].clone().into(),
                _ => [Value::count(index), all.list()?[index].clone()],
            };
            self.enter(frame, body, pair.map(|value| value.with(&all.origins)));
        }
        Ok(())
    }

    fn end(&mut self, frame: FrameId, end: &'a syntax::End) -> Outcome<End> {
        let kind = kind::find(&end.kind).ok_or_else(unchecked)?;
        Ok(End {
            kind,
            names: self.structural(frame, "a name", &end.names, true)?,
            span: end.names.span,
        })
    }

    fn edges(&mut self, frame: FrameId, ends: &'a [syntax::End]) -> Outcome<()> {
        let ends: Vec<End> = ends.iter().map(|end| self.end(frame, end)).collect::<Outcome<_>>()?;
        if !ends.iter().any(|end| self.leave_out(&end.names, end.span)) {
            for [from, other] in ends.array_windows().cloned() {
                self.declare(Declared::Edge(
                    from,
                    Edge { comes_first: true, notify: false, other },
                ));
            }
        }
        Ok(())
    }

    fn send(
        &mut self,
        frame: FrameId,
        [(sender, key), (receiver, field)]: &'a [(syntax::End, Word); 2],
    ) -> Outcome<()> {
        let ends = [
            (self.end(frame, sender)?, key.0.clone()),
            (self.end(frame, receiver)?, field.0.clone()),
        ];
        if !ends.iter().any(|(end, _)| self.leave_out(&end.names, end.span)) {
            self.declare(Declared::Send(ends.into()));
        }
        Ok(())
    }

    fn resource(&mut self, frame: FrameId, resource: &'a syntax::Resource) -> Outcome<()> {
        let end = self.end(frame, &resource.end)?;
        self.leave_out(&end.names, end.span);
        let mut parts = (Vec::with_capacity(resource.entries.len()), Vec::new());
        let mut is_whole = true;
        for entry in &resource.entries {
            let result = self.entry(frame, entry, &mut parts);
            is_whole &= result.is_ok();
            self.note(result);
        }
        let (entries, edges) = parts;
        if is_whole {
            self.declare(Declared::Resource(Resource {
                collects: resource.collects,
                end,
                entries: entries.into(),
                edges,
                module: self.program.tree.file_of(self.frames.block(frame)).module.clone(),
                used_at: self.frames.used_at(frame),
            }));
        }
        Ok(())
    }

    fn entry(
        &mut self,
        frame: FrameId,
        entry: &'a syntax::Entry,
        (entries, edges): &mut (Vec<Entry>, Vec<Edge>),
    ) -> Outcome<()> {
        let Some(head) = &entry.condition else {
            return self.setting(frame, entry, entries, edges);
        };
        let condition = self.structural(frame, "`?:`", head, false)?;
        if let Data::Bool(holds) = condition.data {
            self.result.branches.insert((head.span.start, holds));
            return if holds { self.setting(frame, entry, entries, edges) } else { Ok(()) };
        }
        let mut tried = Vec::new();
        if self.world.is_preview() {
            drop(self.setting(frame, entry, &mut tried, &mut Vec::new()));
        }
        let value = tried.iter().fold(condition, |all, it| all.with(&it.value.origins));
        entries.push(unknown_entry(entry, value));
        Ok(())
    }

    fn setting(
        &mut self,
        frame: FrameId,
        entry: &'a syntax::Entry,
        entries: &mut Vec<Entry>,
        edges: &mut Vec<Edge>,
    ) -> Outcome<()> {
        match &entry.setting {
            Setting::Value(key, expr) => {
                let value = match key {
                    Key::Meta(_) | Key::Unknown => self.structural(frame, "`Meta`", expr, true),
                    Key::Field(_) => self.expr(frame, expr).and_then(|value| self.whole(&value)),
                };
                let value = value.map_err(|fault| self.placed(frame, expr.span, fault))?;
                entries.push(Entry { key: key.clone(), value, span: expr.span });
            }
            Setting::Metas(expr) => {
                let all = self.structural(frame, "`Meta`", expr, true)?;
                let one = |(name, value): (_, Value)| Entry {
                    key: Key::Meta(name),
                    value: value.with(&all.origins),
                    span: expr.span,
                };
                match all.fields() {
                    Ok(fields) => entries.extend(fields.iter().cloned().map(one)),
                    Err(_) => entries.push(unknown_entry(entry, all)),
                }
            }
            &Setting::Edge { comes_first, notify, ref other } => match self.end(frame, other)? {
                other if other.names.is_unknown() => {
                    entries.push(unknown_entry(entry, other.names))
                }
                other => edges.push(Edge { comes_first, notify, other }),
            },
        }
        Ok(())
    }
}

/// The entry for a setting whose value is not known yet.
fn unknown_entry(entry: &syntax::Entry, value: Value) -> Entry {
    let key = if let Setting::Value(key, _) = &entry.setting { key.clone() } else { Key::Unknown };
    Entry { key, value, span: entry.span }
}
