//! The types in statements.

use super::demands::Demand;
use super::{At, Checker};
use crate::mcl::frames::FrameId;
use crate::mcl::keys;
use crate::mcl::syntax::{
    Body, End, Entry, Import, Key, Node, Resource, Setting, Statement, Type, Word,
};
use crate::mcl::types::{BOOL, INT, STR, Shape, TypeId, WRONG};
use crate::yaml::expect;
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Severity};
use quorate_kinds::builtin;
use quorate_kinds::kind::Kind;

impl<'a> Checker<'a> {
    /// Checks all of a frame, also its unused variables.
    pub(super) fn block(&mut self, at @ (frame, _): At) {
        if !self.goes_on(at) {
            return;
        }
        let tree = self.tree;
        let block = &tree.blocks[self.frames.block(frame)];
        self.depth.levels += 1;
        for id in &block.definitions {
            match &tree.definitions[*id].body {
                Body::Variable(..) => drop(self.variable(frame, *id)),
                Body::Import(Import::File(top)) => self.files.push(*top),
                Body::Import(Import::Failed(found)) => drop(self.report(frame, (**found).clone())),
                _ => {}
            }
        }
        for statement in &block.statements {
            self.statement(frame, statement);
        }
        self.depth.levels -= 1;
    }

    fn statement(&mut self, frame: FrameId, statement: &'a Statement) {
        match statement {
            Statement::Include(id) => {
                let Some(inner) = self.included(frame, *id) else { return };
                self.depth.uses += 1;
                self.block((inner, self.tree.definitions[*id].span));
                self.depth.uses -= 1;
            }
            Statement::Panic(span, arguments) => match arguments.as_slice() {
                [only] => {
                    let ty = self.expr(frame, only);
                    self.demand((frame, only.span), ty, Demand::Panic);
                }
                [_, _] => drop(self.pass((frame, *span), "panic", arguments, &[BOOL, STR])),
                _ => drop(self.miscounted(
                    (frame, *span),
                    "panic",
                    "1 or 2 arguments".into(),
                    arguments,
                )),
            },
            Statement::If(condition, then, otherwise) => {
                self.expect(frame, &"a condition", condition, BOOL);
                for block in otherwise.iter().chain([then]).rev() {
                    let (inner, _) = self.open(*block, frame, None);
                    self.block((inner, condition.span));
                }
            }
            Statement::For { over_map, items, body } => {
                let (inner, variables) = self.open(*body, frame, None);
                let (subject, wanted) = if *over_map {
                    ("the map of `forkv`", self.types.add(Shape::Map, &variables))
                } else {
                    self.fit((frame, items.span), &"the index", variables[0], INT);
                    ("the list of `for`", self.types.add(Shape::List, &variables[1..]))
                };
                self.expect(frame, &subject, items, wanted);
                self.block((inner, items.span));
            }
            Statement::Resource(resource) => self.resource(frame, resource),
            Statement::Edges(ends) => ends.iter().for_each(|end| _ = self.end(frame, end, false)),
            Statement::Send(ends) => self.send(frame, ends),
        }
    }

    fn end(&mut self, frame: FrameId, end: &'a End, collects: bool) -> Option<&'static Kind> {
        let names = self.expr(frame, &end.names);
        self.demand((frame, end.names.span), names, Demand::Names { collects });
        if self.has_stopped || self.reported.contains(&end.span) {
            return None;
        }
        let mut sink = Findings::default();
        let kind = expect::kind(builtin::all(), "", &end.kind, end.span, &mut sink);
        sink.found.into_iter().for_each(|found| _ = self.report(frame, found));
        kind
    }

    /// The type of a key, or [`WRONG`] if there is no such key.
    pub(super) fn of_key(
        &mut self,
        at: At,
        find: impl FnOnce() -> Option<Result<Type, Diagnostic>>,
    ) -> TypeId {
        match (!self.reported.contains(&at.1)).then(find).flatten() {
            Some(Ok(ty)) => self.declared(at, Some(&ty)),
            Some(Err(found)) => self.report(at.0, found),
            None => WRONG,
        }
    }

    fn resource(&mut self, frame: FrameId, resource: &'a Resource) {
        let collects = resource.collects;
        let kind = self.end(frame, &resource.end, collects);
        for Entry { span, condition, setting } in &resource.entries {
            if let Some(condition) = condition {
                self.expect(frame, &"a condition", condition, BOOL);
            }
            if condition.is_some() || self.depth.levels > 1 {
                self.warn_about_metas(frame, setting);
            }
            match setting {
                Setting::Edge { comes_first: false, notify: true, .. } if collects => {
                    let help = "write `Depend`, or notify the collected resource by its name";
                    self.error((frame, *span), "`collect` cannot have `Listen`".into(), help);
                }
                Setting::Edge { other, .. } => drop(self.end(frame, other, false)),
                Setting::Metas(value) => {
                    let ty = self.expr(frame, value);
                    self.demand((frame, value.span), ty, Demand::Metas { collects });
                }
                Setting::Value(Key::Field(name), value)
                    if resource.end.kind == "value" && &**name == "any" =>
                {
                    let ty = self.expr(frame, value);
                    self.demand((frame, value.span), ty, Demand::Scalar);
                }
                Setting::Value(key, value) => {
                    let wanted = self.of_key((frame, *span), || match key {
                        Key::Field(name) => Some(keys::field(kind?, name, *span)),
                        Key::Meta(name) => Some(keys::meta(name, collects, *span)),
                        Key::Unknown => None,
                    });
                    self.expect(frame, key, value, wanted);
                }
            }
        }
    }

    /// A preview may not reach a statement in a branch. Nor may the host, so this only warns.
    fn warn_about_metas(&mut self, frame: FrameId, setting: &Setting) {
        let metas = match setting {
            Setting::Value(Key::Meta(name), value) => vec![(name, value)],
            Setting::Metas(all) if let Node::Struct(fields) = &all.node => {
                fields.iter().map(|(name, value)| (name, value)).collect()
            }
            _ => Vec::new(),
        };
        for (name, value) in metas {
            if let Node::Literal(literal) = &value.node
                && let Some(found) = keys::unsupported_meta(name, &literal.data, value.span)
            {
                self.report(frame, Diagnostic { severity: Severity::Warning, ..found });
            }
        }
    }

    fn send(&mut self, frame: FrameId, [(sender, key), (receiver, field)]: &'a [(End, Word); 2]) {
        let [sender, receiver] = [sender, receiver].map(|end| self.end(frame, end, false));
        let sent = self.of_key((frame, key.1), || Some(keys::sent(sender?, &key.0, key.1)));
        let wanted =
            self.of_key((frame, field.1), || Some(keys::field(receiver?, &field.0, field.1)));
        if self.types.unify(wanted, sent, 0).is_err() {
            let [sent, wanted] = [sent, wanted].map(|ty| self.types.shown(ty));
            let message = format!("`{}` takes {wanted}, but `{}` is {sent}", field.0, key.0);
            self.error((frame, field.1), message, "choose a key and a field of the same type");
        }
    }
}
