//! Adds the text of a file to a [`Tree`]. After a mistake, the parser goes on at the next
//! statement. This file has the steps that `statements`, `expressions` and `types` share.

mod expressions;
mod statements;
mod tokens;
mod types;

use std::collections::BTreeSet;
use std::fmt::Display;

pub(super) use self::tokens::unescaped;
use self::tokens::{Sort, Token};
pub(super) use self::types::{signature, written_type};
use super::LEVELS_MAX;
use super::syntax::{
    Block, BlockId, Body, Definition, DefinitionId, File, Name, NameId, Set, Tree, Word,
};
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::shown;

const RESERVED: [&str; 21] = [
    "and", "as", "bool", "class", "else", "false", "float", "for", "forkv", "func", "if", "import",
    "in", "include", "int", "not", "or", "panic", "str", "struct", "true",
];

type Parsed<T> = Result<T, Box<Diagnostic>>;

struct Parser<'a> {
    tokens: Vec<Token<'a>>,
    at: usize,
    tree: &'a mut Tree,
    sink: &'a mut Findings,
    block: BlockId,
    owner: Option<DefinitionId>,
    level: usize,
    /// The deepest level in the operand that is being read.
    deepest: usize,
    /// Whether a mistake has used up the file, so that each open block lacks its end.
    is_cut_off: bool,
    /// Whether a type can have letters.
    is_signature: bool,
}

/// Returns the top block of the file.
pub(super) fn file(text: &str, file: File, tree: &mut Tree, sink: &mut Findings) -> BlockId {
    let span = file.span;
    tree.blocks.push(Block { file: tree.files.len(), ..Block::default() });
    tree.files.push(file);
    let mut parser = Parser::new(text, span, tree, sink);
    parser.statements();
    parser.block
}

fn is_field_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_lowercase())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        && !text.ends_with('_')
}

fn mistake<T>(span: Span, message: impl Into<String>, help: &str) -> Parsed<T> {
    Err(Diagnostic::error(span, message).with_help(help).into())
}

fn check_field_name(text: &str, span: Span) -> Parsed<()> {
    if is_field_name(text) {
        return Ok(());
    }
    let help = "use `a` to `z`, digits and `_`; start with a letter, and do not end with `_`";
    mistake(span, format!("`{}` is not a valid name", shown(text)), help)
}

fn check_name(text: &str, span: Span) -> Parsed<()> {
    if RESERVED.contains(&text) {
        return mistake(span, format!("`{text}` is a reserved word"), "choose another name");
    }
    check_field_name(text, span)
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, span: Span, tree: &'a mut Tree, sink: &'a mut Findings) -> Self {
        Parser {
            tokens: tokens::of(text, span),
            at: 0,
            block: tree.blocks.len().saturating_sub(1),
            tree,
            sink,
            owner: None,
            level: 0,
            deepest: 0,
            is_cut_off: false,
            is_signature: false,
        }
    }

    fn ahead(&self, by: usize) -> Token<'a> {
        self.tokens[(self.at + by).min(self.tokens.len() - 1)]
    }

    fn peek(&self) -> Token<'a> {
        self.ahead(0)
    }

    fn next(&mut self) -> Token<'a> {
        let token = self.peek();
        self.at += usize::from(token.sort != Sort::FileEnd);
        token
    }

    fn is_at(&self, text: &str) -> bool {
        self.peek().text == text
    }

    fn take(&mut self, text: &str) -> bool {
        let is_there = self.is_at(text);
        self.at += usize::from(is_there);
        is_there
    }

    fn expect(&mut self, text: &str) -> Parsed<()> {
        if self.take(text) { Ok(()) } else { self.expected(format_args!("`{text}`")) }
    }

    fn expected<T>(&self, what: impl Display) -> Parsed<T> {
        let token = self.peek();
        let found = match token.sort {
            Sort::Unclosed => {
                let quote = Span { end: token.span.start + 1, ..token.span };
                return mistake(quote, "this string has no end", "add `\"` here or further up");
            }
            Sort::String => "a string".to_owned(),
            Sort::LineEnd => "the end of the line".to_owned(),
            Sort::FileEnd => "the end of the file".to_owned(),
            _ => format!("`{}`", shown(token.text)),
        };
        let help = match token.text {
            "&" | "|" | "!" => "write `and`, `or` and `not` as words",
            "'" | "“" | "”" => "write a string in plain double quotes",
            "%" => "use `math.mod`",
            "-" => "only a number can start with `-`; write `0 - $x`",
            "else" => "write `else` in the line of the `}` before it",
            ";" => "start a new line for each statement, and put `,` between items",
            "\n" => "complete it in this line; a line can end after a comma or an opening bracket",
            "" => "close each bracket that is open",
            ")" | "]" | "}" => "complete the text before this bracket, or remove the bracket",
            _ => &format!("remove it, or put {what} before it"),
        };
        mistake(token.span, format!("expected {what}, but found {found}"), help)
    }

    /// From `start` to the end of the last token.
    fn since(&self, start: Span) -> Span {
        Span { end: self.tokens[self.at.saturating_sub(1)].span.end.max(start.end), ..start }
    }

    fn reach(&mut self, level: usize) -> Parsed<()> {
        self.deepest = self.deepest.max(level);
        if level <= LEVELS_MAX {
            return Ok(());
        }
        let message = format!("the syntax has more than {LEVELS_MAX} levels");
        mistake(self.peek().span, message, "move a part into a variable or a class")
    }

    fn deeper<T>(&mut self, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        self.reach(self.level + 1)?;
        self.level += 1;
        let result = read(self);
        self.level -= 1;
        result
    }

    /// Reads items. `marks` are the opening bracket, the separator and the closing one.
    fn list<T>(
        &mut self,
        marks: [&str; 3],
        mut item: impl FnMut(&mut Self) -> Parsed<T>,
    ) -> Parsed<Vec<T>> {
        let [open, separator, close] = marks;
        self.expect(open)?;
        let mut items = Vec::new();
        loop {
            self.take("\n");
            if self.take(close) {
                return Ok(items);
            }
            items.push(item(self)?);
            let last = self.tokens[self.at - 1].span;
            let has_break = self.take("\n");
            if !self.take(separator) && !self.is_at(close) {
                let wanted = format!("`{separator}` or `{close}`");
                if has_break {
                    let message = format!("expected {wanted} after this");
                    return mistake(last, message, "add it at the end of the line");
                }
                return self.expected(wanted);
            }
        }
    }

    fn word(&mut self) -> Parsed<Token<'a>> {
        if self.peek().sort == Sort::Word { Ok(self.next()) } else { self.expected("a name") }
    }

    fn name(&mut self) -> Parsed<Token<'a>> {
        let word = self.word()?;
        check_name(word.text, word.span).map(|()| word)
    }

    fn field_name(&mut self) -> Parsed<Word> {
        let word = self.word()?;
        check_field_name(word.text, word.span).map(|()| (word.text.into(), word.span))
    }

    /// Reads names with `separator` between them.
    fn joined(&mut self, separator: &str) -> Parsed<(String, Span)> {
        let first = self.name()?;
        let mut text = first.text.to_owned();
        while self.take(separator) {
            text += separator;
            text += self.name()?.text;
        }
        Ok((text, self.since(first.span)))
    }

    /// Reports what `seen` already has.
    fn once(&mut self, seen: &mut BTreeSet<String>, what: String, span: Span) {
        if let Some(what) = seen.replace(what) {
            let found = Diagnostic::error(span, format!("{what} appears twice"));
            self.sink.add(found.with_help("remove one of the two"));
        }
    }

    fn mention(&mut self, set: Set, (path, span): (String, Span)) -> NameId {
        let Parser { block, owner, .. } = *self;
        self.tree.names.push(Name { set, path, span, block, owner, has_default: false });
        self.tree.names.len() - 1
    }

    /// Adds a definition before it reads the body. So a mistake there leaves the name known.
    fn define(
        &mut self,
        set: Set,
        (name, span): (String, Span),
        body: impl FnOnce(&mut Self) -> Parsed<Body>,
    ) -> Parsed<DefinitionId> {
        let Parser { block, owner, .. } = *self;
        let id = self.tree.definitions.len();
        let slot = self.tree.blocks[block].definitions.len();
        self.tree.blocks[block].definitions.push(id);
        self.tree.definitions.push(Definition {
            set,
            name,
            span,
            block,
            slot,
            owner,
            body: Body::Broken,
        });
        self.owner = Some(id);
        let body = body(self);
        self.owner = owner;
        self.tree.definitions[id].body = body?;
        Ok(id)
    }

    /// Reads something in a new scope.
    fn scope<T>(&mut self, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let outer = std::mem::replace(&mut self.block, self.tree.blocks.len());
        let file = self.tree.blocks[outer].file;
        self.tree.blocks.push(Block { file, parent: Some(outer), ..Block::default() });
        let result = self.deeper(read);
        self.block = outer;
        result
    }

    fn new_variable(&mut self) -> Parsed<(String, Span)> {
        if self.peek().sort != Sort::Variable {
            return self.expected("a variable with its `$`");
        }
        let Token { text, span, .. } = self.next();
        check_name(&text[1..], span).map(|()| (text[1..].to_owned(), span))
    }

    fn parameters(&mut self) -> Parsed<()> {
        let all = self.list(["(", ",", ")"], |it| {
            let name = it.new_variable()?;
            it.define(Set::Variable, name, |it| Ok(Body::Parameter(it.optional_type()?)))
        })?;
        self.tree.blocks[self.block].parameters = all.len();
        Ok(())
    }
}
