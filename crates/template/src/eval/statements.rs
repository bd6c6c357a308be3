//! Runs statements and macros, and keeps their locals.

use std::rc::Rc;

use super::{Found, Frame, PARTLY_OMITTED, Run, SLOW, STEP, expected, is_segment, short, wrong};
use crate::compiled::Compiled;
use crate::pipes::Argument;
use crate::tree::{Expr, Line, Loop, Part, Sight, Target};
use crate::vars::{Map, Val};
use crate::{Dialect, TemplateError};

/// How deeply macros can call one another.
const CALLS_MAX: usize = 32;
/// How many statements and expressions can be open at once. They fit into the stack of a thread.
const OPEN_MAX: usize = 400;

impl<'v> Run<'v> {
    /// Renders a template. If `path` is set, each inserted value must be a single path segment.
    pub(crate) fn text(
        &mut self,
        template: &'v Compiled,
        path: bool,
    ) -> Result<String, TemplateError> {
        self.path = path;
        self.write(&template.parts).map_err(|error| match error {
            TemplateError::Omitted => wrong(PARTLY_OMITTED),
            other => other,
        })?;
        let breaks = self.out.len() - self.out.trim_end_matches('\n').len();
        (breaks..template.final_breaks).try_for_each(|_| self.push("\n"))?;
        Ok(std::mem::take(&mut self.out))
    }

    pub(super) fn descend(&mut self) -> Result<(), TemplateError> {
        self.depth += 1;
        if self.depth > OPEN_MAX {
            let why = "the template is nested too deeply; use fewer levels of macros";
            return Err(TemplateError::Limit(why.to_owned()));
        }
        Ok(())
    }

    /// Runs a filter that another filter applies.
    pub(crate) fn nested(&mut self, work: impl FnOnce(&mut Self) -> Found<'v>) -> Found<'v> {
        self.pay(STEP)?;
        self.descend()?;
        let value = work(self);
        self.depth -= 1;
        value
    }

    fn write(&mut self, parts: &'v [Line]) -> Result<(), TemplateError> {
        self.descend()?;
        for (line, part) in parts {
            self.line = *line;
            self.pay(STEP)?;
            match part {
                Part::Text(text) => self.push(text),
                Part::Put(expr) => self.put(expr),
                Part::Set(target, expr) => self.lazy(expr).and_then(|it| self.assign(target, it)),
                Part::If(test, then, none) => {
                    self.is_true(test).and_then(|holds| self.write(if holds { then } else { none }))
                }
                Part::For(all) => self.turns(all),
                Part::Scope(sight, body) => self.scoped(self.frame, *sight, |run| run.write(body)),
            }?;
        }
        self.depth -= 1;
        Ok(())
    }

    fn put(&mut self, expr: &'v Expr) -> Result<(), TemplateError> {
        let value = self.value(expr)?;
        let text = self.printed(&value)?;
        let is_limited = self.path && !self.is_of_site(expr);
        if is_limited && !matches!(value, Val::Subpath(_)) && !is_segment(&text) {
            return Err(TemplateError::Segment(short(&text)));
        }
        self.push(&text)
    }

    fn push(&mut self, text: &str) -> Result<(), TemplateError> {
        self.check_result_size(self.out.len() + text.len())?;
        self.pay(text.len())?;
        self.out.push_str(text);
        Ok(())
    }

    /// Whether the expression reads only values of the site, and so nothing from an export.
    fn is_of_site(&mut self, expr: &Expr) -> bool {
        match expr {
            _ if self.bound.is_none() => false,
            Expr::Name(name) => {
                matches!(self.find(name), Ok(None))
                    && (name == "me" || self.exported(name).is_none())
            }
            Expr::Local(_) | Expr::Output(_) | Expr::Call(_) => false,
            _ => expr.operands().into_iter().all(|operand| self.is_of_site(operand)),
        }
    }

    /// Runs `work` in a new frame below `parent`.
    fn scoped<T>(
        &mut self,
        parent: usize,
        sight: Sight,
        work: impl FnOnce(&mut Self) -> Result<T, TemplateError>,
    ) -> Result<T, TemplateError> {
        let own = self.frames.len();
        let top = if sight == Sight::NewTop { own } else { self.frames[parent].top };
        let parent = Some(if sight == Sight::Top { top } else { parent });
        self.frames.push(Frame { parent, top, names: Vec::new() });
        let outer = std::mem::replace(&mut self.frame, own);
        let result = work(self);
        self.frame = outer;
        self.frames.truncate(own.max(self.pinned));
        result
    }

    /// Keeps the current frame to the end of the evaluation, and returns its index.
    pub(super) fn pin(&mut self) -> Result<usize, TemplateError> {
        self.pay((self.frames.len() - self.pinned) * 8 * STEP)?;
        self.pinned = self.frames.len();
        Ok(self.frame)
    }

    pub(crate) fn namespace(&mut self, names: Vec<(&'v str, Val<'v>)>) -> Found<'v> {
        self.scoped(self.frame, Sight::All, |run| {
            run.frames[run.frame].names = names;
            run.pin().map(Val::Namespace)
        })
    }

    /// The index of a name in a frame.
    pub(super) fn position(
        &mut self,
        frame: usize,
        name: &str,
    ) -> Result<Option<usize>, TemplateError> {
        let price = if self.dialect == Dialect::Site3 { SLOW + name.len() / 16 } else { SLOW };
        self.pay(self.frames[frame].names.len() * price)?;
        Ok(self.frames[frame].names.iter().rposition(|(own, _)| *own == name))
    }

    /// The frame of a local, and its index there.
    pub(super) fn find(&mut self, name: &str) -> Result<Option<(usize, usize)>, TemplateError> {
        let mut next = Some(self.frame);
        while let Some(frame) = next {
            if let Some(at) = self.position(frame, name)? {
                return Ok(Some((frame, at)));
            }
            next = self.frames[frame].parent;
        }
        Ok(None)
    }

    pub(super) fn local(&mut self, name: &str) -> Result<Option<Val<'v>>, TemplateError> {
        Ok(self.find(name)?.map(|(frame, at)| self.frames[frame].names[at].1.clone()))
    }

    fn set(&mut self, frame: usize, name: &'v str, value: Val<'v>) -> Result<(), TemplateError> {
        // The older dialects only add names, which costs nothing of their budget.
        let old = if self.dialect == Dialect::Site3 { self.position(frame, name)? } else { None };
        match old {
            Some(at) => self.frames[frame].names[at].1 = value,
            None => self.frames[frame].names.push((name, value)),
        }
        Ok(())
    }

    fn assign(&mut self, target: &'v Target, value: Val<'v>) -> Result<(), TemplateError> {
        match target {
            Target::Name(name) => self.set(self.frame, name, value),
            Target::Several(targets) => {
                let has_items = value.is_list() || self.dialect == Dialect::Site3;
                let items = if has_items { self.items(&value)? } else { Rc::default() };
                if items.len() != targets.len() {
                    return Err(wrong(match self.dialect {
                        Dialect::Site3 => "each name needs one item; after a map, write `.items()`",
                        _ => "a loop with two variables needs pairs; write `| items` after a map",
                    }));
                }
                targets.iter().zip(&*items).try_for_each(|(it, item)| self.assign(it, item.clone()))
            }
            Target::Attribute(owner, name) => match self.local(owner)? {
                Some(Val::Namespace(frame)) => self.set(frame, name, value),
                _ => Err(wrong(format!("first write `set {owner} = namespace()`"))),
            },
            Target::Imports(names) => names.iter().try_for_each(|(name, own)| {
                let found = self.lookup(&value, &Val::Text(name))?;
                self.set(self.frame, own, found.unwrap_or_else(|| Val::Undefined((**name).into())))
            }),
        }
    }

    fn is_selected(&mut self, all: &'v Loop, item: &Val<'v>) -> Result<bool, TemplateError> {
        let Some(filter) = &all.filter else { return Ok(true) };
        self.scoped(self.frame, Sight::All, |run| {
            run.assign(&all.target, item.clone())?;
            run.is_true(filter)
        })
    }

    fn items_of_loop(&mut self, all: &'v Loop) -> Result<Rc<[Val<'v>]>, TemplateError> {
        let items = self.value(&all.list).and_then(|list| self.items(&list))?;
        if all.filter.is_none() || !all.filters_first {
            return Ok(items);
        }
        let mut kept = Vec::new();
        for item in items.iter() {
            if self.is_selected(all, item)? {
                self.pay(STEP)?;
                kept.push(item.clone());
            }
        }
        Ok(kept.into())
    }

    fn turns(&mut self, all: &'v Loop) -> Result<(), TemplateError> {
        let line = self.line;
        let items = self.items_of_loop(all)?;
        let mut at = 0;
        for item in items.iter() {
            self.pay(STEP)?;
            self.line = line;
            // Jinja tests an item just before its turn, so an earlier turn can deselect it.
            let dialect = self.dialect;
            let turn = match dialect {
                Dialect::Plain | Dialect::Site2 => Val::Map(Map::Turn(at as usize, items.len())),
                Dialect::Site3 if self.is_selected(all, item)? => Val::Loop(at, items.clone()),
                Dialect::Site3 if all.filters_first => {
                    return Err(wrong("the loop changes its own `if`; move that into the loop"));
                }
                Dialect::Site3 => continue,
            };
            self.scoped(self.frame, Sight::All, |run| {
                run.assign(&all.target, item.clone())?;
                run.frames[run.frame].names.push(("loop", turn));
                run.write(&all.body)
            })?;
            at += 1;
        }
        if at == 0 { self.write(&all.none) } else { Ok(()) }
    }

    /// Runs statements in the current frame, and returns their output.
    fn captured(&mut self, body: &'v [Line]) -> Found<'v> {
        let outer = std::mem::take(&mut self.out);
        let path = std::mem::take(&mut self.path);
        let line = self.line;
        self.write(body)?;
        self.line = line;
        self.path = path;
        let text = std::mem::replace(&mut self.out, outer);
        self.string(&text)
    }

    pub(super) fn output(&mut self, body: &'v [Line]) -> Found<'v> {
        self.scoped(self.frame, Sight::All, |run| run.captured(body))
    }

    pub(super) fn module(&mut self, body: &'v [Line]) -> Found<'v> {
        self.scoped(self.frame, Sight::NewTop, |run| {
            run.captured(body)?;
            run.pin().map(Val::Namespace)
        })
    }

    pub(super) fn call(&mut self, callee: &'v Expr, arguments: &'v [Argument<Expr>]) -> Found<'v> {
        let (definition, frame) = match self.value(callee)? {
            Val::Macro(definition, frame) => (definition, frame),
            other => return Err(expected("a macro", &other)),
        };
        let takes = &definition.takes;
        self.pay(takes.iter().map(|(name, _)| 2 * STEP + name.len()).sum())?;
        let mut given = vec![None; takes.len()];
        for (at, (name, value)) in arguments.iter().enumerate() {
            let at = match name {
                Some(name) => takes.iter().position(|(own, _)| own == name),
                None => Some(at).filter(|at| at + 1 < takes.len()),
            };
            let unfit = || wrong(format!("the arguments do not fit the definition of `{callee}`"));
            let at = at.filter(|at| given[*at].is_none()).ok_or_else(unfit)?;
            given[at] = Some(self.lazy(value)?);
        }
        if self.calls == CALLS_MAX {
            let why = format!("macros can be nested only {CALLS_MAX} deep; use a loop");
            return Err(TemplateError::Limit(why));
        }
        self.calls += 1;
        let output = self.scoped(frame, Sight::All, |run| {
            for ((name, default), given) in takes.iter().zip(given) {
                let value = given.map(Ok).or_else(|| Some(run.lazy(default.as_ref()?)));
                let value = value.unwrap_or_else(|| Ok(Val::Undefined((**name).into())))?;
                run.frames[run.frame].names.push((name, value));
            }
            run.captured(&definition.body)
        });
        self.calls -= 1;
        output
    }
}
