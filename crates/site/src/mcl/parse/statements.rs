//! Parses statements, and finds the next one after a mistake.

use std::collections::{BTreeMap, BTreeSet};

use super::tokens::Sort;
use super::{Parsed, Parser, RESERVED, check_name, is_field_name, mistake};
use crate::mcl::LEVELS_MAX;
use crate::mcl::imports::default_prefix;
use crate::mcl::syntax::{
    BlockId, Body, End, Entry, Expr, Import, Key, Resource, STAR, Set, Setting, Statement,
};
use crate::yaml::findings::FOUND_MAX;
use quorate_base::diag::Diagnostic;

impl Parser<'_> {
    /// Reads the statements of the current block, up to its `}` or the end of the file.
    pub(super) fn statements(&mut self) {
        loop {
            self.take("\n");
            if self.is_at_block_end() {
                break;
            }
            let start = self.at;
            if let Err(found) = self.line() {
                if !self.is_cut_off {
                    self.sink.add(*found);
                }
                self.skip_statement(start);
            }
        }
        if self.level == 0 {
            (self.block..self.tree.blocks.len()).for_each(|block| self.nest_classes(block, 0));
        }
    }

    fn is_at_block_end(&self) -> bool {
        self.peek().sort == Sort::FileEnd || (self.level > 0 && self.is_at("}"))
    }

    fn line(&mut self) -> Parsed<()> {
        let statement = self.statement()?;
        self.tree.blocks[self.block].statements.extend(statement);
        if self.is_at("\n") || self.is_at_block_end() {
            Ok(())
        } else {
            self.expected("the end of the line")
        }
    }

    /// Moves behind the statement that starts at `start`. If one of its brackets is never closed,
    /// the indentation shows where the next statement starts.
    fn skip_statement(&mut self, start: usize) {
        if self.is_cut_off || self.sink.errors >= FOUND_MAX {
            self.at = self.tokens.len() - 1;
            return self.is_cut_off = true;
        }
        let failed = std::mem::replace(&mut self.at, start);
        let column = self.peek().span.column;
        // For each open `{`, how many other brackets were open before it.
        let mut braces = Vec::new();
        let mut others = 0_usize;
        loop {
            match self.peek().text {
                "" => return self.is_cut_off = true,
                "{" => braces.push(others),
                "}" if braces.is_empty() && self.level > 0 => return,
                "}" => others = braces.pop().unwrap_or(0),
                "(" | "[" => others += 1,
                ")" | "]" => others = others.saturating_sub(1),
                "\n" if self.at + 1 >= failed => {
                    let is_closed = braces.is_empty() && others == 0;
                    let is_indented = self.ahead(1).span.column > column;
                    if self.statement_follows() && (is_closed || !is_indented) {
                        return;
                    }
                }
                _ => {}
            }
            self.at += 1;
        }
    }

    fn statement_follows(&self) -> bool {
        let [first, second] = [1, 2].map(|by| self.ahead(by));
        match first.sort {
            Sort::Variable => second.sort == Sort::Word || matches!(second.text, "=" | "["),
            Sort::Word => {
                !matches!(first.text, "else" | "Meta") && !matches!(second.text, "=>" | ".")
            }
            _ => false,
        }
    }

    /// Moves each `class a:b` of a block into its class `a`.
    fn nest_classes(&mut self, block: BlockId, level: usize) {
        let all =
            self.tree.blocks[block].definitions.iter().map(|id| (*id, &self.tree.definitions[*id]));
        let classes = all.filter(|(_, it)| it.set == Set::Class && it.block == block);
        let classes: Vec<_> = classes.map(|(id, it)| (it.name.clone(), id)).collect();
        let by_name: BTreeMap<&str, _> = classes.iter().map(|(name, id)| (&**name, *id)).collect();
        let mut filled = BTreeSet::new();
        for (name, id) in &classes {
            let Some((outer, rest)) = name.split_once(':') else { continue };
            let Some(&owner) = by_name.get(outer).filter(|_| level < LEVELS_MAX) else {
                let message = format!("there is no class `{outer}` to hold `{rest}`");
                let found = Diagnostic::error(self.tree.definitions[*id].span, message);
                self.sink.add(found.with_help("define both classes in the same block"));
                self.tree.definitions[*id].name.clear();
                continue;
            };
            let Body::Class(body) = self.tree.definitions[owner].body else { continue };
            let moved = &mut self.tree.definitions[*id];
            moved.name = rest.to_owned();
            moved.owner = Some(owner);
            moved.block = body;
            if let Body::Class(inner) = moved.body {
                self.tree.blocks[inner].parent = Some(body);
            }
            self.tree.blocks[body].definitions.push(*id);
            filled.insert(body);
        }
        filled.into_iter().for_each(|body| self.nest_classes(body, level + 1));
    }

    fn statement(&mut self) -> Parsed<Option<Statement>> {
        let first = self.peek();
        let statement = match (first.sort, first.text) {
            (Sort::Variable, _) | (_, "func" | "class" | "import") => {
                return self.definition().map(|()| None);
            }
            (_, "include") => self.include(),
            (_, "panic") => Ok(Statement::Panic(self.next().span, self.arguments()?)),
            (_, "if") => self.branches(),
            (_, "for" | "forkv") => self.each(),
            _ if self.is_at_end_of_edge() => self.edges(),
            (Sort::Word, word) if !RESERVED.contains(&word) => self.resource(),
            _ => self.expected("a statement"),
        };
        statement.map(Some)
    }

    fn definition(&mut self) -> Parsed<()> {
        let defined = if self.take("import") {
            return self.import();
        } else if self.take("func") {
            let name = self.name()?;
            self.define(Set::Function, (name.text.to_owned(), name.span), |it| {
                it.lambda().map(Body::Function)
            })
        } else if self.take("class") {
            let name = self.joined(":")?;
            self.define(Set::Class, name, |it| {
                it.scope(|it| {
                    if it.is_at("(") {
                        it.parameters()?;
                    }
                    it.body().map(Body::Class)
                })
            })
        } else {
            let name = self.new_variable()?;
            self.define(Set::Variable, name, |it| {
                let ty = it.optional_type()?;
                it.expect("=")?;
                Ok(Body::Variable(ty, it.expr()?))
            })
        };
        defined.map(drop)
    }

    /// Reads the braces and the statements of the current block.
    fn body(&mut self) -> Parsed<BlockId> {
        let open = self.peek().span;
        self.expect("{")?;
        self.statements();
        if self.take("}") {
            Ok(self.block)
        } else {
            mistake(open, "this block has no end", "add its `}`")
        }
    }

    fn import(&mut self) -> Parsed<()> {
        if self.peek().sort != Sort::String {
            return self.expected("a path in quotes");
        }
        let span = self.peek().span;
        let written = Expr { span, node: self.string()? };
        let Some(path) = written.literal_text() else {
            return mistake(span, "the path of an import cannot have a variable", "write it out");
        };
        let prefix = if !self.take("as") {
            let prefix = default_prefix(path);
            if check_name(&prefix, span).is_err() {
                return mistake(span, "this path gives no valid prefix", "add `as NAME`");
            }
            prefix
        } else if self.take(STAR) {
            STAR.to_owned()
        } else {
            self.name()?.text.to_owned()
        };
        let body = Body::Import(Import::Written(path.to_owned()));
        self.define(Set::Prefix, (prefix, span), |_| Ok(body)).map(drop)
    }

    fn include(&mut self) -> Parsed<Statement> {
        self.next();
        let (class, span) = self.joined(".")?;
        let id = self.define(Set::Prefix, (String::new(), span), |it| {
            let class = it.mention(Set::Class, (class, span));
            Ok(Body::Include(class, if it.is_at("(") { it.arguments()? } else { Vec::new() }))
        })?;
        if self.take("as") {
            self.tree.definitions[id].name = self.name()?.text.to_owned();
        }
        Ok(Statement::Include(id))
    }

    fn branches(&mut self) -> Parsed<Statement> {
        self.next();
        let condition = self.expr()?;
        let then = self.scope(Self::body)?;
        let otherwise = self.take("else").then(|| {
            self.scope(|it| {
                if !it.is_at("if") {
                    return it.body();
                }
                let inner = it.branches()?;
                it.tree.blocks[it.block].statements.push(inner);
                Ok(it.block)
            })
        });
        Ok(Statement::If(condition, then, otherwise.transpose()?))
    }

    fn each(&mut self) -> Parsed<Statement> {
        let over_map = self.next().text == "forkv";
        let first = self.new_variable()?;
        if !self.take(",") {
            return mistake(
                first.1,
                "a loop needs two variables",
                "write `for $index, $item in`, or `forkv $key, $value in`",
            );
        }
        let names = [first, self.new_variable()?];
        self.expect("in")?;
        let items = self.expr()?;
        let body = self.scope(|it| {
            it.tree.blocks[it.block].parameters = names.len();
            for name in names {
                it.define(Set::Variable, name, |_| Ok(Body::Parameter(None)))?;
            }
            it.body()
        })?;
        Ok(Statement::For { over_map, items, body })
    }

    fn resource(&mut self) -> Parsed<Statement> {
        let collects = self.take("collect");
        let (kind, span) = self.joined(":")?;
        let end = End { kind, span, names: self.expr()? };
        let mut seen = BTreeSet::new();
        let entries = self.list(["{", ",", "}"], |it| {
            let entry = it.entry()?;
            match &entry.setting {
                Setting::Value(key, _) => it.once(&mut seen, key.to_string(), entry.span),
                Setting::Metas(_) => it.once(&mut seen, "`Meta`".to_owned(), entry.span),
                Setting::Edge { .. } => {}
            }
            Ok(entry)
        })?;
        Ok(Statement::Resource(Resource { collects, end, entries }.into()))
    }

    fn entry(&mut self) -> Parsed<Entry> {
        let word = self.word()?;
        let key = match word.text {
            "Before" | "Depend" | "Notify" | "Listen" => {
                self.expect("=>")?;
                let condition = (!self.is_at_end_of_edge()).then(|| self.expr()).transpose()?;
                if condition.is_some() && !self.take("?:") {
                    return mistake(
                        word.span,
                        "an edge needs a resource",
                        "write it like `File[\"/a\"]`",
                    );
                }
                let comes_first = matches!(word.text, "Before" | "Notify");
                let notify = matches!(word.text, "Notify" | "Listen");
                let setting = Setting::Edge { comes_first, notify, other: self.end()? };
                return Ok(Entry { span: word.span, condition, setting });
            }
            "Meta" if self.take(":") => Some(Key::Meta(self.field_name()?.0)),
            "Meta" => None,
            name if is_field_name(name) => Some(Key::Field(name.into())),
            _ => {
                let help = "write a field in lower case, or Meta, Before, Depend, Notify or Listen";
                return mistake(word.span, "this is not the name of a field", help);
            }
        };
        let span = self.since(word.span);
        self.expect("=>")?;
        let first = self.expr()?;
        let (condition, value) =
            if self.take("?:") { (Some(first), self.expr()?) } else { (None, first) };
        let setting = match key {
            Some(key) => Setting::Value(key, value),
            None => Setting::Metas(value),
        };
        Ok(Entry { span, condition, setting })
    }

    fn is_at_end_of_edge(&self) -> bool {
        self.peek().text.starts_with(|first: char| first.is_ascii_uppercase())
    }

    fn end(&mut self) -> Parsed<End> {
        let start = self.peek().span;
        let mut parts = Vec::new();
        while parts.is_empty() || self.take(":") {
            if !self.is_at_end_of_edge() {
                return self.expected("a kind with a capital letter, as in `File[\"/a\"]`");
            }
            let (first, rest) = self.next().text.split_at(1);
            parts.push(first.to_ascii_lowercase() + rest);
        }
        Ok(End { kind: parts.join(":"), span: self.since(start), names: self.bracketed("[", "]")? })
    }

    fn edges(&mut self) -> Parsed<Statement> {
        let first = self.end()?;
        if self.take(".") {
            let sender = (first, self.field_name()?);
            self.expect("->")?;
            let receiver = self.end()?;
            self.expect(".")?;
            return Ok(Statement::Send([sender, (receiver, self.field_name()?)].into()));
        }
        self.expect("->")?;
        let mut ends = vec![first, self.end()?];
        while self.take("->") {
            ends.push(self.end()?);
        }
        Ok(Statement::Edges(ends))
    }
}
