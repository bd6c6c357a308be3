//! Compiles a text to a tree. The `minijinja` crate parses it, and this module rejects all that its
//! dialect lacks.

mod expressions;
pub(crate) mod literal;
mod site3;
mod source;
mod statements;

use std::collections::BTreeSet;

use indexmap::IndexSet;
use minijinja::machinery::{ast, parse, parse_expr};

use self::source::{HEADER, Spacing, measure, without_colons, wrong};
use super::compiled::Compiled;
use super::pipes::Kind;
use super::places::Text;
use super::tree::{Expr, Line, Part};
use super::{AtLine, CompileError, Dialect, Finding, Origin, Scope, Texts, filters, lint};
use quorate_base::diag::Span;

/// The files that a template can include.
pub trait Includes {
    /// The role that has the template. Empty for the site itself.
    fn role(&self) -> &str;

    /// The text of a file, and its place among the sources of the site.
    fn text_of(&mut self, path: &str) -> Option<(String, Span)>;
}

/// Whether a text has a tag.
pub fn is_template(text: &str) -> bool {
    let starts = |(at, _)| matches!(text.as_bytes().get(at + 1), Some(b'{' | b'%' | b'#'));
    text.match_indices('{').any(starts)
}

impl Compiled {
    /// Compiles a text of a plain file. Rejects an unknown variable, unless `default` or
    /// `is defined` guards it.
    pub(super) fn plain(
        source: &str,
        origin: Origin<'_>,
        scope: Scope,
    ) -> Result<Self, AtLine<CompileError>> {
        let mut file = Text::default();
        file.source = source.into();
        let compiled = Reader::new(file, origin, Dialect::Plain).read()?;
        let has_unknown = compiled.reads.iter().any(|read| !scope.names().contains(&&*read.root));
        let unknown = has_unknown.then(|| lint::unknown_variable(&compiled, scope)).flatten();
        unknown.map_or(Ok(compiled), Err)
    }

    /// Compiles the first of `texts`, and adds the files that it includes to them.
    pub(super) fn of_site(
        texts: &mut Texts,
        origin: Origin<'_>,
        dialect: Dialect,
        includes: &mut dyn Includes,
    ) -> Result<Self, AtLine<CompileError>> {
        let reader = Reader::new(texts.first().clone(), origin, dialect);
        Reader { site: Some((texts, includes)), ..reader }.read()
    }
}

/// Reads statements and expressions.
struct Reader<'a> {
    compiled: Compiled,
    dialect: Dialect,
    origin: Origin<'a>,
    spacing: Spacing,
    site: Option<(&'a mut Texts, &'a mut dyn Includes)>,
    /// The text that is being read.
    file: Text,
    /// The included files that are being read.
    open: Vec<String>,
    /// The line of the statement or expression that is being read.
    line: usize,
    /// How many statements are open.
    depth: usize,
    /// The names that every path to this place has assigned.
    names: IndexSet<String>,
    /// The names that any statement so far assigns.
    assigned: BTreeSet<String>,
    /// The names after `import … as`.
    modules: BTreeSet<String>,
    /// The macros that are called before their definition, each with the line.
    called: Vec<(usize, String)>,
    /// How often the current loop needs more of `loop` than its counter.
    uses_of_all_items: usize,
    /// The input of the first filter in `{% filter %}`.
    block_output: Option<Expr>,
    /// Whether a backslash in a string is an ordinary character.
    keeps_backslashes: bool,
}

impl<'a> Reader<'a> {
    fn new(file: Text, origin: Origin<'a>, dialect: Dialect) -> Self {
        Reader {
            compiled: Compiled { dialect, ..Compiled::default() },
            dialect,
            origin,
            spacing: Spacing::of(dialect),
            site: None,
            file,
            open: Vec::new(),
            line: 1,
            depth: 0,
            names: IndexSet::new(),
            assigned: BTreeSet::new(),
            modules: BTreeSet::new(),
            called: Vec::new(),
            uses_of_all_items: 0,
            block_output: None,
            keeps_backslashes: false,
        }
    }

    fn read(mut self) -> Result<Compiled, AtLine<CompileError>> {
        let parts =
            if self.origin == Origin::Expression { self.expression() } else { self.template() };
        self.compiled.parts = parts.map_err(|error| AtLine { line: self.line, error })?;
        if let Some((line, name)) = self.called.iter().find(|(_, it)| !self.assigned.contains(it)) {
            return Err(AtLine {
                line: *line,
                error: filters::unknown(Kind::Function, name).into(),
            });
        }
        let reads = &mut self.compiled.reads;
        let mut optional = self.assigned;
        optional.extend(reads.iter().filter(|it| it.is_optional).map(|it| it.subject()));
        if !optional.is_empty() {
            reads.iter_mut().for_each(|read| read.is_optional = optional.contains(&read.subject()));
        }
        Ok(self.compiled)
    }

    fn warn(&mut self, message: &str) {
        self.compiled.warnings.push(Finding::warning(self.line, message));
    }

    fn expression(&mut self) -> Result<Vec<Line>, CompileError> {
        let source = self.file.source.clone();
        if source.trim_start().starts_with("{{") {
            return Err("expected an expression, not a template; remove `{{` and `}}`".into());
        }
        measure(&source, true, self.dialect).map_err(|found| found.error)?;
        Ok(vec![(1, Part::Put(self.expr(&parse_expr(&source).map_err(|error| wrong(&error))?)?))])
    }

    fn template(&mut self) -> Result<Vec<Line>, CompileError> {
        let source = self.file.source.clone();
        let (first, rest) = source.split_once('\n').unwrap_or((&source, ""));
        match first.strip_prefix(HEADER) {
            Some(_) if self.dialect != Dialect::Site3 => {
                self.warn(
                    "the line `#jinja2:` stays in the result; remove it, or use `language: 3`",
                );
            }
            Some(options) if !self.file.path.is_empty() || is_template(rest) => {
                self.spacing.set(options)?;
                if self.spacing.has_false_text {
                    self.warn(
                        "\"false\" is a string and counts as true; write False without quotes",
                    );
                }
                self.file.source = rest.into();
                self.file.lines_before = 1;
                self.file.bytes_before = source.len() - rest.len();
            }
            _ => {}
        }
        if self.dialect == Dialect::Site3 {
            let source = &self.file.source;
            self.compiled.final_breaks = source.len() - source.trim_end_matches('\n').len();
        }
        self.whole_file()
    }

    fn whole_file(&mut self) -> Result<Vec<Line>, CompileError> {
        let source = self.file.source.clone();
        let mut source = &*source;
        if self.dialect == Dialect::Site3 {
            source = source.trim_suffix('\n');
            source =
                source.strip_suffix('\r').filter(|_| !self.file.path.is_empty()).unwrap_or(source);
        }
        let is_new = self.dialect == Dialect::Site3;
        let text = if is_new { without_colons(source) } else { source.into() };
        let parsed = measure(source, false, self.dialect).and_then(|unclosed| {
            parse(&text, "", self.spacing.syntax()).map_err(|error| {
                // The parser notices a missing `endif` only at the end of the text.
                let line = error.line().unwrap_or(1);
                let opened = unclosed.filter(|unclosed| line >= unclosed.last_line);
                AtLine { line: opened.map_or(line, |opened| opened.line), error: wrong(&error) }
            })
        });
        match parsed {
            Ok(ast::Stmt::Template(all)) => self.parts(&all.children),
            Ok(single) => self.parts(&[single]),
            Err(AtLine { line, error }) => {
                self.line = self.file.lines_before + line;
                Err(error)
            }
        }
    }
}
