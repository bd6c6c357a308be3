//! Reads statements, and follows which names they assign.

use minijinja::machinery::{Span, ast};

use super::Reader;
use super::source::BRANCHES_MAX;
use crate::read::ROOTS;
use crate::tree::{Expr, Line, Loop, Macro, Part, Sight, Target};
use crate::{CompileError, Dialect, Origin};

const NO_STATEMENT: &str = "only the statements `if`, `for` and `set` are supported";

/// How deeply files can include one another.
const INCLUDES_MAX: usize = 16;

impl Reader<'_> {
    pub(super) fn parts(&mut self, all: &[ast::Stmt<'_>]) -> Result<Vec<Line>, CompileError> {
        self.depth += 1;
        if self.depth > BRANCHES_MAX + INCLUDES_MAX {
            return Err("the statements of the included files are nested too deeply".into());
        }
        let mut parts = Vec::with_capacity(all.len());
        for part in all {
            self.line = self.file.lines_before + usize::from(span_of(part).start_line);
            parts.push((self.line, self.part(part)?));
        }
        self.depth -= 1;
        Ok(parts)
    }

    /// Reads statements whose assignments end with them.
    fn scoped(&mut self, all: &[ast::Stmt<'_>]) -> Result<Vec<Line>, CompileError> {
        let outer = self.names.len();
        let parts = self.parts(all)?;
        self.names.truncate(outer);
        Ok(parts)
    }

    fn part(&mut self, part: &ast::Stmt<'_>) -> Result<Part, CompileError> {
        match part {
            ast::Stmt::EmitRaw(text) => Ok(Part::Text(self.text(text.raw, text.span()))),
            ast::Stmt::EmitExpr(put) => {
                // Ansible does this in YAML strings, so that a pattern needs no second escaping.
                self.keeps_backslashes = self.origin == Origin::Variable && self.open.is_empty();
                let value = self.expr(&put.expr);
                self.keeps_backslashes = false;
                value.map(Part::Put)
            }
            ast::Stmt::IfCond(branches) => self.branches(branches),
            ast::Stmt::Set(set) => {
                let value = self.expr(&set.expr)?;
                match (self.target(&set.target)?, self.dialect) {
                    (Target::Name(name), Dialect::Site2) if name == "item" => Err(reserved(&name)),
                    (target, _) => Ok(Part::Set(target, value)),
                }
            }
            ast::Stmt::ForLoop(all) if !all.recursive => self.turns(all),
            _ if self.dialect == Dialect::Site3 => self.site3_part(part),
            _ => Err(NO_STATEMENT.into()),
        }
    }

    fn text(&self, text: &str, span: Span) -> String {
        if self.dialect != Dialect::Site3 {
            return text.to_owned();
        }
        // Unlike minijinja, Jinja keeps the white space that directly follows `{% raw %}`.
        let lost = || {
            let (before, rest) = self.file.source.split_at_checked(span.start_offset as usize)?;
            let tag =
                before.trim_end_matches(['\r', '\n']).strip_suffix("%}")?.rsplit_once("{%")?.1;
            (tag.trim_start_matches(['-', '+']).trim() == "raw").then_some(())?;
            let (spaces, end) = rest.split_once("{%")?;
            match text {
                "" if end.starts_with('-') => None,
                _ if before.ends_with('\n') => Some("\n"),
                _ => text.is_empty().then_some(spaces),
            }
        };
        let text = lost().unwrap_or_default().to_owned() + text;
        if self.file.path.is_empty() {
            text
        } else {
            text.replace("\r\n", "\n").replace('\r', "\n")
        }
    }

    fn branches(&mut self, branches: &ast::IfCond<'_>) -> Result<Part, CompileError> {
        let test = self.expr(&branches.expr)?;
        let outer = self.names.len();
        let then = self.parts(&branches.true_body)?;
        if self.dialect != Dialect::Site3 {
            return Ok(Part::If(test, then, self.parts(&branches.false_body)?));
        }
        // A name that only one branch assigns may still read the site, and so a secret.
        let first = self.names.split_off(outer);
        let none = self.parts(&branches.false_body)?;
        let second = self.names.split_off(outer);
        self.names.extend(first.intersection(&second).cloned());
        Ok(Part::If(test, then, none))
    }

    fn turns(&mut self, all: &ast::ForLoop<'_>) -> Result<Part, CompileError> {
        let list = self.expr(&all.iter)?;
        let outer = self.names.len();
        let target = match &all.target {
            ast::Expr::List(pair) if self.dialect == Dialect::Site2 && pair.items.len() == 2 => {
                self.targets(&pair.items)?
            }
            single => self.target(single)?,
        };
        let filter = all.filter_expr.as_ref().map(|test| self.expr(test)).transpose()?;
        self.names.insert("loop".to_owned());
        let outer_uses = std::mem::take(&mut self.uses_of_all_items);
        let body = self.parts(&all.body)?;
        let uses = std::mem::replace(&mut self.uses_of_all_items, outer_uses);
        self.names.truncate(outer);
        let is_new = self.dialect == Dialect::Site3;
        let none = if is_new {
            vec![(self.line, Part::Scope(Sight::All, self.scoped(&all.else_body)?))]
        } else {
            self.parts(&all.else_body)?
        };
        let filters_first = !is_new || uses > 0;
        Ok(Part::For(Box::new(Loop { target, list, filter, filters_first, body, none })))
    }

    fn targets(&mut self, all: &[ast::Expr<'_>]) -> Result<Target, CompileError> {
        all.iter().map(|target| self.target(target)).collect::<Result<_, _>>().map(Target::Several)
    }

    fn target(&mut self, target: &ast::Expr<'_>) -> Result<Target, CompileError> {
        match (target, self.dialect) {
            (ast::Expr::List(all), Dialect::Site3) => self.targets(&all.items),
            (ast::Expr::GetAttr(of), Dialect::Site3) => {
                Ok(Target::Attribute(name_of(&of.expr)?.to_owned(), of.name.to_owned()))
            }
            _ => self.declare(name_of(target)?).map(Target::Name),
        }
    }

    fn declare(&mut self, name: &str) -> Result<String, CompileError> {
        // A read of such a name must count as a read of the site, which may be a secret.
        if self.dialect == Dialect::Site2 && ROOTS.contains(&name) {
            return Err(reserved(name));
        }
        self.names.insert(name.to_owned());
        self.assigned.insert(name.to_owned());
        Ok(name.to_owned())
    }

    /// Reads a statement that only language 3 has.
    fn site3_part(&mut self, part: &ast::Stmt<'_>) -> Result<Part, CompileError> {
        match part {
            ast::Stmt::SetBlock(set) => {
                let value = self.filtered(&set.body, set.filter.as_ref())?;
                Ok(Part::Set(self.target(&set.target)?, value))
            }
            ast::Stmt::FilterBlock(of) => self.filtered(&of.body, Some(&of.filter)).map(Part::Put),
            ast::Stmt::WithBlock(with) => self.with(with),
            ast::Stmt::Block(block) => {
                let is_scoped = self.words(block.span()).get(2) == Some(&"scoped");
                let outer = std::mem::take(&mut self.names);
                self.assigned.extend(outer.get("loop").cloned());
                let body = self.parts(&block.body)?;
                self.names = outer;
                Ok(Part::Scope(if is_scoped { Sight::All } else { Sight::Top }, body))
            }
            ast::Stmt::Macro(definition) => {
                let name = self.declare(definition.name)?;
                Ok(Part::Set(Target::Name(name), self.definition(definition)?))
            }
            ast::Stmt::CallBlock(block) => {
                let Expr::Call(mut call) = self.site3_call(&block.call)? else {
                    return Err("`call` needs a macro of this template".into());
                };
                call.1.push((Some("caller".to_owned()), self.definition(&block.macro_decl)?));
                Ok(Part::Put(Expr::Call(call)))
            }
            ast::Stmt::Do(of) => {
                Ok(Part::Set(Target::Name(String::new()), self.site3_call(&of.call)?))
            }
            ast::Stmt::Include(of) if self.words(of.span()).ends_with(&["without", "context"]) => {
                Err("an included file always sees the variables; remove `without context`".into())
            }
            ast::Stmt::Include(of) => {
                Ok(Part::Scope(Sight::NewTop, self.include(&of.name, of.ignore_missing)?))
            }
            ast::Stmt::Import(import) => {
                let module = self.module(&import.expr, import.span())?;
                self.modules.insert(name_of(&import.name)?.to_owned());
                Ok(Part::Set(self.target(&import.name)?, module))
            }
            ast::Stmt::FromImport(import) => {
                let module = self.module(&import.expr, import.span())?;
                let names = import.names.iter().map(|(name, alias)| {
                    let own = self.declare(name_of(alias.as_ref().unwrap_or(name))?)?;
                    Ok((name_of(name)?.to_owned(), own))
                });
                Ok(Part::Set(Target::Imports(names.collect::<Result<_, CompileError>>()?), module))
            }
            ast::Stmt::Extends(_) => {
                Err("`extends` is not supported; use `include` for the shared parts".into())
            }
            ast::Stmt::ForLoop(_) => {
                Err("`recursive` is not supported; write a macro that calls itself".into())
            }
            _ => Err("`autoescape` is not supported; add `| escape` to each value".into()),
        }
    }

    /// The words in the first tag of a statement. minijinja's tree omits some of them.
    fn words(&self, span: Span) -> Vec<&str> {
        let rest = self.file.source.get(span.start_offset as usize..).unwrap_or_default();
        let tag = rest.split("%}").next().unwrap_or_default();
        tag.trim_matches(['{', '%', '-', '+']).split_whitespace().collect()
    }

    /// Reads statements whose output is the input of a filter.
    fn filtered(
        &mut self,
        body: &[ast::Stmt<'_>],
        filter: Option<&ast::Expr<'_>>,
    ) -> Result<Expr, CompileError> {
        let line = self.line;
        let output = Expr::Output(self.scoped(body)?);
        self.line = line;
        let Some(filter) = filter else { return Ok(output) };
        self.block_output = Some(output);
        self.expr(filter)
    }

    fn with(&mut self, with: &ast::WithBlock<'_>) -> Result<Part, CompileError> {
        let values = with.assignments.iter().map(|(_, value)| self.expr(value));
        let values = Expr::List(values.collect::<Result<_, _>>()?);
        let outer = self.names.len();
        let targets = with.assignments.iter().map(|(target, _)| self.target(target));
        let targets = Target::Several(targets.collect::<Result<_, _>>()?);
        let mut body = vec![(self.line, Part::Set(targets, values))];
        body.extend(self.parts(&with.body)?);
        self.names.truncate(outer);
        Ok(Part::Scope(Sight::All, body))
    }

    fn definition(&mut self, definition: &ast::Macro<'_>) -> Result<Expr, CompileError> {
        let outer = self.names.len();
        let required = definition.args.len().saturating_sub(definition.defaults.len());
        let mut takes = Vec::new();
        for (at, name) in definition.args.iter().enumerate() {
            let default = at.checked_sub(required).map(|at| self.expr(&definition.defaults[at]));
            takes.push((self.declare(name_of(name)?)?, default.transpose()?));
        }
        takes.push((self.declare("caller")?, None));
        let body = self.parts(&definition.body)?;
        self.names.truncate(outer);
        Ok(Expr::Macro(Box::new(Macro { takes, body })))
    }

    fn module(&mut self, name: &ast::Expr<'_>, span: Span) -> Result<Expr, CompileError> {
        let first = self.compiled.reads.len();
        let body = self.include(name, false)?;
        let mut reads = self.compiled.reads[first..].iter();
        if reads.any(|read| read.is_optional && !self.assigned.contains(&read.root))
            && !self.words(span).ends_with(&["with", "context"])
        {
            self.warn(
                "the imported file sees the variables, unlike in Ansible; add `with context`",
            );
        }
        Ok(Expr::Module(body))
    }

    /// Reads the statements of another file.
    fn include(&mut self, name: &ast::Expr<'_>, may_lack: bool) -> Result<Vec<Line>, CompileError> {
        let name = if let ast::Expr::Const(name) = name { name.value.as_str() } else { None };
        let name =
            name.ok_or("the path must be a string in quotes; choose among files with `if`")?;
        let Some((texts, includes)) = &mut self.site else { return Err(NO_STATEMENT.into()) };
        let home = match includes.role() {
            "" => String::new(),
            role => format!("roles/{role}/"),
        };
        let templates = format!("{home}templates/");
        let files = [&texts.first().path, &self.file.path].into_iter().filter(|it| !it.is_empty());
        // Ansible looks in `templates/` first, also for a template in a directory below it.
        let is_below = texts.first().path.starts_with(&templates);
        let starts =
            is_below.then_some(&templates).into_iter().chain(files).chain([&templates, &home]);
        let paths: Vec<String> = starts.filter_map(|start| beside(start, name)).collect();
        let first = paths.first().ok_or("the path must be relative, and stay inside the site")?;
        let found = paths.iter().find_map(|path| Some((path, includes.text_of(path)?)));
        let Some((path, (source, span))) = found else {
            let missing = format!("cannot read {first}; add the file, or correct the path");
            return if may_lack { Ok(Vec::new()) } else { Err(missing.into()) };
        };
        if self.open.contains(path) || *path == texts.first().path {
            return Err(format!("{path} includes itself; use a macro for recursion").into());
        }
        let file = texts.add(path.clone(), &source, span);
        if self.open.len() == INCLUDES_MAX
            || file.bytes_before + source.len() > self.dialect.bytes_max()
        {
            let most = self.dialect.bytes_max() >> 10;
            let limit = format!("can have {most} KiB in all, and be nested {INCLUDES_MAX} deep");
            return Err(format!("the included files {limit}; use a macro or a loop").into());
        }
        self.open.push(path.clone());
        let line = self.line;
        let names = self.names.len();
        let outer = std::mem::replace(&mut self.file, file);
        let parts = self.whole_file()?;
        self.file = outer;
        self.names.truncate(names);
        self.line = line;
        self.open.pop();
        Ok(parts)
    }
}

/// The path of `name` in the directory of `file`. `None` if it leaves the site.
fn beside(file: &str, name: &str) -> Option<String> {
    let mut path: Vec<&str> = file.split('/').collect();
    path.pop();
    for segment in name.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(path.pop()?),
            _ => path.push(segment),
        }
    }
    (!name.starts_with('/')).then(|| path.join("/"))
}

fn name_of<'s>(target: &ast::Expr<'s>) -> Result<&'s str, CompileError> {
    match target {
        ast::Expr::Var(name) => Ok(name.id),
        _ => Err("`for` and `set` can assign only one variable".into()),
    }
}

fn reserved(name: &str) -> CompileError {
    format!("a template cannot assign `{name}`; choose another name").into()
}

fn span_of(part: &ast::Stmt<'_>) -> Span {
    match part {
        ast::Stmt::Template(part) => part.span(),
        ast::Stmt::EmitRaw(part) => part.span(),
        ast::Stmt::EmitExpr(part) => part.span(),
        ast::Stmt::IfCond(part) => part.span(),
        ast::Stmt::ForLoop(part) => part.span(),
        ast::Stmt::Set(part) => part.span(),
        ast::Stmt::SetBlock(part) => part.span(),
        ast::Stmt::WithBlock(part) => part.span(),
        ast::Stmt::AutoEscape(part) => part.span(),
        ast::Stmt::FilterBlock(part) => part.span(),
        ast::Stmt::Block(part) => part.span(),
        ast::Stmt::Import(part) => part.span(),
        ast::Stmt::FromImport(part) => part.span(),
        ast::Stmt::Extends(part) => part.span(),
        ast::Stmt::Include(part) => part.span(),
        ast::Stmt::Macro(part) => part.span(),
        ast::Stmt::CallBlock(part) => part.span(),
        ast::Stmt::Do(part) => part.span(),
    }
}
