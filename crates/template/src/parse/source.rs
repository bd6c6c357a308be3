//! Prepares a text for minijinja's parser: reads its header, and rejects a text that is too long or
//! could overflow the stack.

use std::borrow::Cow;

use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::{Error, ErrorKind};

use crate::eval::short;
use crate::{AtLine, CompileError, Dialect};

/// The maximum number of names, constants and operators in an expression. This maximum also limits
/// how deeply an expression can be nested.
const TOKENS_MAX: usize = 256;
/// How many statements and `elif` branches can be open at one place.
pub(super) const BRANCHES_MAX: usize = 128;
/// How deeply the statements of a site's template can be nested.
const NESTING_MAX: usize = 32;
/// minijinja counts lines in 16 bits.
const LINES_MAX: usize = 65_000;

/// Starts a first line with options for Ansible.
pub(super) const HEADER: &str = "#jinja2:";

impl Dialect {
    /// The maximum length of a template with the files that it includes, in bytes.
    pub(super) fn bytes_max(self) -> usize {
        if self == Dialect::Site3 { 512 << 10 } else { 64 << 10 }
    }

    fn statements_max(self) -> usize {
        match self {
            Dialect::Plain => 128,
            Dialect::Site2 => 1024,
            Dialect::Site3 => 8192,
        }
    }
}

/// Which white space around a statement leaves no output.
#[derive(Clone, Copy)]
pub(super) struct Spacing {
    trim_blocks: bool,
    lstrip_blocks: bool,
    /// Whether the header has a quoted "false", which is a text and so counts as true.
    pub(super) has_false_text: bool,
}

impl Spacing {
    pub(super) fn of(dialect: Dialect) -> Self {
        Spacing {
            trim_blocks: dialect != Dialect::Plain,
            lstrip_blocks: dialect == Dialect::Site2,
            has_false_text: false,
        }
    }

    /// Applies the options that follow [`HEADER`].
    pub(super) fn set(&mut self, options: &str) -> Result<(), CompileError> {
        for option in options.split(',') {
            let (key, value) = option.split_once(':').unwrap_or((option, ""));
            let key = short(key.trim());
            let switch = match key.as_str() {
                "trim_blocks" => &mut self.trim_blocks,
                "lstrip_blocks" => &mut self.lstrip_blocks,
                _ => {
                    let help = "keep only `trim_blocks` and `lstrip_blocks`";
                    return Err(format!("`{HEADER}` cannot set `{key}`; {help}").into());
                }
            };
            let value = value.trim().to_lowercase().replace('"', "'");
            self.has_false_text |= value == "'false'";
            *switch = match value.as_str() {
                "true" | "1" | "'true'" | "'false'" => true,
                "false" | "0" => false,
                _ => return Err(format!("write `{key}: True` or `{key}: False`").into()),
            };
        }
        Ok(())
    }

    pub(super) fn syntax(self) -> SyntaxConfig {
        let mut builder = SyntaxConfig::builder();
        builder.trim_blocks(self.trim_blocks).lstrip_blocks(self.lstrip_blocks);
        builder.keep_trailing_newline(true).build().unwrap_or_default()
    }
}

/// A statement without its end.
#[derive(Clone, Copy)]
pub(super) struct Unclosed {
    pub(super) line: usize,
    /// The line on which the last token of the text starts.
    pub(super) last_line: usize,
}

/// Rejects texts that are too long, before they are parsed. Returns the innermost statement that
/// has no end.
pub(super) fn measure(
    source: &str,
    alone: bool,
    dialect: Dialect,
) -> Result<Option<Unclosed>, AtLine<CompileError>> {
    let at = |line: usize, why: String| AtLine { line, error: CompileError::Other(why) };
    if source.len() > dialect.bytes_max() {
        return Err(at(1, format!("a template may have at most {} bytes", dialect.bytes_max())));
    }
    let is_site = dialect != Dialect::Plain;
    let is_new = dialect == Dialect::Site3;
    if is_new && source.lines().count() > LINES_MAX {
        return Err(at(1, format!("a template may have at most {LINES_MAX} lines")));
    }
    let most = dialect.statements_max();
    // A `set` has an end, unless `=` follows its names.
    let mut is_in_set = false;
    // `open` has the line of each open statement, and the number of its `elif` branches.
    let (mut tokens, mut statements, mut open) = (0, 0, Vec::<(usize, usize)>::new());
    // The tokenizer reports an unclosed comment or string at the end of the text. `line` is where
    // the current tag starts instead.
    let (mut line, mut last_line, mut is_keyword) = (1, 1, false);
    for token in tokenize(source, alone, Spacing::of(dialect).syntax()) {
        let (token, span) = token.map_err(|error| AtLine { line, error: wrong(&error) })?;
        last_line = span.start_line.into();
        match token {
            Token::TemplateData(_) => (tokens, line) = (0, span.end_line.into()),
            Token::VariableStart => (tokens, line) = (0, last_line),
            Token::BlockStart => (tokens, statements, line) = (0, statements + 1, last_line),
            Token::VariableEnd | Token::BlockEnd => (tokens, line) = (tokens + 1, last_line),
            // These nest nothing, so a list of constants can have any length.
            Token::Comma | Token::Colon | Token::Str(_) | Token::String(_) | Token::Int(_)
                if is_new => {}
            _ => tokens += 1,
        }
        match token {
            Token::Ident(
                "if" | "for" | "block" | "macro" | "call" | "filter" | "with" | "autoescape",
            ) if is_keyword => open.push((line, 0)),
            Token::Ident("set") if is_keyword => is_in_set = true,
            Token::Assign => is_in_set = false,
            Token::Pipe | Token::BlockEnd if std::mem::take(&mut is_in_set) => open.push((line, 0)),
            Token::Ident("elif") if is_keyword => {
                open.last_mut().into_iter().for_each(|it| it.1 += 1)
            }
            Token::Ident(word) if is_keyword && word.starts_with("end") => drop(open.pop()),
            _ => {}
        }
        is_keyword = matches!(token, Token::BlockStart);
        // The shell's `${#name}` would start a comment, and the text up to a `#}` would vanish.
        if is_site
            && matches!(token, Token::TemplateData(text) if text.ends_with('$'))
            && source.get(span.end_offset as usize..).is_some_and(|rest| rest.starts_with("{#"))
        {
            let error = CompileError::Syntax("the `{#` in `${#` starts a comment".to_owned());
            return Err(AtLine { line, error });
        }
        if tokens > TOKENS_MAX {
            return Err(at(line, format!("an expression may have at most {TOKENS_MAX} tokens")));
        }
        if statements > most {
            return Err(at(line, format!("a template may have at most {most} statements")));
        }
        if is_site && open.len() > NESTING_MAX {
            return Err(at(line, format!("statements can be nested only {NESTING_MAX} deep")));
        }
        // The parser nests each `elif` in the one before.
        if open.iter().map(|(_, branches)| branches + 1).sum::<usize>() > BRANCHES_MAX {
            return Err(at(line, "this `if` has too many branches; use a map".to_owned()));
        }
    }
    Ok(open.pop().map(|(line, _)| Unclosed { line, last_line }))
}

pub(super) fn wrong(error: &Error) -> CompileError {
    let detail = error.detail().map_or_else(|| error.kind().to_string(), short);
    match error.kind() {
        ErrorKind::SyntaxError => CompileError::Syntax(detail),
        _ => CompileError::Other(detail),
    }
}

/// Jinja allows a colon at the end of a statement, as in `{% else: %}`. Makes it a space.
pub(super) fn without_colons(source: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(source);
    let mut colon = None;
    let tokens = source.contains("{%").then(|| tokenize(source, false, Default::default()));
    for (token, span) in tokens.into_iter().flatten().map_while(Result::ok) {
        if let (Token::BlockEnd, Some(at)) = (&token, colon) {
            text.to_mut().replace_range(at..=at, " ");
        }
        colon = matches!(token, Token::Colon).then_some(span.start_offset as usize);
    }
    text
}
