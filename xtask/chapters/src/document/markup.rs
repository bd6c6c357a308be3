//! Finds the fences and the comments of a page, line by line. A Markdown parser would miss those in
//! the tabs and admonitions of site generators.

use std::sync::LazyLock;

use regex::Regex;

use super::header::FenceKind;
use super::problem::At;
use super::syntax::Command;
use super::{Header, Problem, Source};

/// The start and the end of a comment, in HTML, MDX and Liquid.
const COMMENTS: [(&str, &str); 4] =
    [("<!--", "-->"), ("{/*", "*/}"), ("{ /*", "*/ }"), ("{% comment %}", "{% endcomment %}")];
const SHELLS: [&str; 6] = ["sh", "bash", "shell", "console", "shell-session", "sh-session"];
/// Readers would run blocks of these languages too.
const OTHER_SHELLS: [&str; 6] = ["zsh", "ksh", "fish", "terminal", "shellsession", "shellscript"];

/// The directives of MyST whose argument is the language of their code.
const CODE_DIRECTIVES: [&str; 4] = ["code", "code-block", "code-cell", "sourcecode"];

/// Blocks of these languages are evidently no commands.
const DATA: &str = "apache apacheconf cfg conf config css csv diff dotenv env haproxy hcl html ini \
    j2 jinja jinja2 json json5 jsonc log markdown md nginx output properties systemd toml xml yaml \
    yml";

/// Readers would type blocks of these languages into a client.
pub(crate) const FOR_CLIENTS: [&str; 5] = ["sql", "mysql", "psql", "pgsql", "redis"];

/// A line that starts with one of these words is a command, even without a prompt.
const PROGRAMS: &str = "sudo apt apt-get dnf yum apk zypper snap brew systemctl service curl wget \
    cd ls cat echo mkdir cp mv rm ln chmod chown touch tar ssh scp git docker make pip npm cargo \
    useradd adduser mount sed grep ping kill su export";

/// A block of code, or a comment.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    /// The indices of its first and its last line. The body starts after the first.
    pub(crate) span: (usize, usize),
    /// The text after the opening fence, or after the start of the comment.
    pub(crate) info: String,
    pub(crate) frame: Frame,
    pub(crate) is_closed: bool,
    /// The options of a MyST directive, such as `:caption: A`. Their lines in the body are empty.
    pub(crate) options: Vec<(String, String)>,
    /// What the key `fences` says about its language.
    pub(crate) declared: Option<FenceKind>,
}

/// Whether a line may start or end a code block.
pub(crate) fn is_fence(line: &str) -> bool {
    ["```", "~~~"].iter().any(|mark| line.trim_start().starts_with(mark))
}

/// Splits a line after its indentation, and after the signs of quotations and lists.
pub(crate) fn margin(line: &str) -> (&str, &str) {
    static MARGIN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(?:[ \t>]|(?:[-*+:]|[0-9]+[.)])[ \t])*").expect("a constant")
    });
    line.split_at(MARGIN.find(line).map_or(0, |found| found.end()))
}

/// The columns that a margin takes.
pub(crate) fn width(margin: &str) -> usize {
    margin.chars().fold(0, |width, c| if c == '\t' { width / 4 * 4 + 4 } else { width + 1 })
}

pub(crate) fn indentation(line: &str) -> usize {
    width(&line[..line.len() - line.trim_start().len()])
}

/// Removes the margin of a part from one of its further lines. `None` if its quotation has ended.
fn inside<'l>(prefix: &str, line: &'l str) -> Option<&'l str> {
    prefix.chars().try_fold(line, |line, sign| match sign {
        '>' => line.trim_start().strip_prefix('>'),
        '\t' => line.strip_prefix('\t').or(line.strip_prefix("    ")).or(Some(line)),
        _ => line.strip_prefix(' ').or(Some(line)),
    })
}

impl Part {
    pub(super) fn new(open: usize, prefix: &str, mark: &str, info: &str) -> Part {
        let frame = Frame { prefix: prefix.to_owned(), mark: mark.to_owned(), body: Vec::new() };
        Part {
            span: (open, open),
            info: info.to_owned(),
            frame,
            is_closed: false,
            options: Vec::new(),
            declared: None,
        }
    }

    /// The fenced block that starts at this line. It is not closed if another one starts in it.
    pub(crate) fn fence(lines: &[String], open: usize) -> Option<Part> {
        let (prefix, text) = margin(lines.get(open)?);
        let info = text.trim_start_matches(if text.starts_with('`') { '`' } else { '~' });
        let mark = &text[..text.len() - info.len()];
        if mark.len() < 3 || (mark.starts_with('`') && info.contains('`')) {
            return None;
        }
        let mut part = Part::new(open, prefix, mark, info.trim());
        for line in lines[open + 1..].iter().map_while(|line| inside(prefix, line)) {
            if line.trim_start().starts_with(mark) && !line.starts_with("    ") {
                part.is_closed = line.trim().trim_start_matches(&mark[..1]).is_empty();
                break;
            }
            part.frame.body.push(line.to_owned());
        }
        part.span.1 += part.frame.body.len() + usize::from(part.is_closed);
        if part.directive().is_some() {
            part.read_options();
        }
        if part.directive() == Some("terminal") && part.option("output-only").is_none() {
            part.add_prompts();
        }
        Some(part)
    }

    /// All fenced blocks, also those in comments.
    pub(crate) fn fences(lines: &[String]) -> impl Iterator<Item = Part> {
        let mut next = 0;
        std::iter::from_fn(move || {
            let code = (next..lines.len()).find_map(|line| Part::fence(lines, line))?;
            next = code.span.1 + 1;
            Some(code)
        })
    }

    /// The block with the kind that this header gives its language.
    pub(crate) fn with_kind_from(self, header: &Header) -> Part {
        Part { declared: header.fences.get(&self.language()).copied(), ..self }
    }

    /// The name of a MyST directive, as in a fence with `{code-block} bash`.
    pub(super) fn directive(&self) -> Option<&str> {
        let (name, _) = self.info.strip_prefix('{')?.split_once('}')?;
        name.chars().all(|c| c.is_ascii_lowercase() || c == '-').then_some(name)
    }

    /// Takes the options out of the body. They start with a colon, or stand between two `---`.
    fn read_options(&mut self) {
        static OPTION: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r"^\s*(:?)([\w-]+):(?:\s+(.*))?$").expect("a constant"));
        let body = &mut self.frame.body;
        let is_dashes = |line: &String| line.trim() == "---";
        let has_colon =
            |line: &&String| OPTION.captures(line).is_some_and(|found| &found[1] == ":");
        let count = match body.split_first() {
            Some((first, rest)) if is_dashes(first) => {
                rest.iter().position(is_dashes).map_or(0, |last| last + 2)
            }
            _ => body.iter().take_while(has_colon).count(),
        };

        for line in &mut body[..count] {
            if let Some(found) = OPTION.captures(line) {
                let value = found.get(3).map_or("", |value| value.as_str().trim());
                self.options.push((found[2].to_owned(), value.to_owned()));
            }
            // That option is the command of a terminal.
            if !line.starts_with(":input: ") {
                line.clear();
            }
        }
    }

    /// Turns the directive `terminal` into a transcript. Its commands follow `:input:`, or else are
    /// its first paragraph. The rest is output.
    fn add_prompts(&mut self) {
        let user = self.option("user").filter(|user| !user.is_empty()).unwrap_or("root");
        let named = format!("{user}@{}:~$ ", self.option("host").unwrap_or_default());
        let prompt = if NamedPrompt::of(&named).is_some() { named.as_str() } else { "$ " };
        let body = &mut self.frame.body;
        if body.iter().any(|line| line.starts_with(":input: ")) {
            for line in body {
                if let Some(command) = line.strip_prefix(":input: ") {
                    *line = format!("{prompt}{command}");
                }
            }
            return;
        }

        let mut open: Option<Command> = None;
        let mut commands = 0;
        let mut lines = body.iter_mut().skip_while(|line| line.trim().is_empty());
        for line in lines.by_ref() {
            if let Some(command) = open.as_mut().filter(|command| command.is_open()) {
                command.read(line.trim_prefix("> "));
            } else if line.trim().is_empty() {
                break;
            } else if !is_blank_or_comment(line) {
                let command = line.trim_prefix("$ ");
                open = Some(Command::of(command));
                *line = format!("{prompt}{command}");
                commands += 1;
            }
        }
        // The page does not say which of several commands prints which line.
        if commands > 1 {
            lines.for_each(String::clear);
        }
    }

    /// The value of an option of a directive.
    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// The block without the empty lines that its options have left.
    pub(crate) fn without_options(&self) -> Part {
        let mut part = self.clone();
        if !self.options.is_empty() {
            let count = self.frame.body.iter().take_while(|line| line.is_empty()).count();
            part.frame.body.drain(..count);
            part.span.0 += count;
        }
        part
    }

    /// The code that starts at this line, if it is indented further than `outer`. The content of
    /// the list item or the box around it starts at `column`.
    pub(crate) fn indented(
        lines: &[String],
        first: usize,
        outer: &str,
        column: usize,
    ) -> Option<Part> {
        let depth = |line: &str| inside(outer, line).map_or(0, indentation);
        let is_blank = |line: &str| inside(outer, line).unwrap_or(line).trim().is_empty();
        let first_depth = Some(depth(lines.get(first)?)).filter(|depth| *depth >= 4)?;

        // The first line may be indented further than the others, as the title of a table is.
        let needed = first_depth.min(column.saturating_sub(width(outer)) + 4);
        let is_code = |line: &&String| depth(line) >= needed || margin(line).1.is_empty();
        let code = Vec::from_iter(lines[first..].iter().take_while(is_code));
        let with_text = code.iter().filter(|line| depth(line) >= needed && !is_blank(line));
        let leftmost = with_text.min_by_key(|line| depth(line))?;
        let prefix = leftmost.strip_suffix(inside(outer, leftmost)?.trim_start())?;

        let mut part = Part { is_closed: true, ..Part::new(first - 1, prefix, "```", "") };
        for line in &code {
            let text = match (line.strip_prefix(prefix), depth(line).checked_sub(depth(leftmost))) {
                (Some(text), _) => text.to_owned(),
                // One of the two lines is indented with a tab, and the other with spaces.
                (None, Some(further)) => " ".repeat(further) + inside(outer, line)?.trim_start(),
                (None, None) => String::new(),
            };
            part.frame.body.push(text);
        }
        while part.frame.body.pop_if(|line| line.is_empty()).is_some() {}
        part.span.1 += part.frame.body.len();
        Some(part)
    }

    /// The comment that starts in this line, and whether it has its lines to itself.
    pub(crate) fn comment(lines: &[String], open: usize) -> Option<(Part, bool)> {
        let (prefix, text) = margin(lines.get(open)?);
        let mut offset = 0;
        // Each second piece is inline code.
        let (at, (start, end)) = text.split('`').enumerate().find_map(|(number, piece)| {
            let found =
                COMMENTS.iter().filter_map(|it| Some((offset + piece.find(it.0)?, *it))).min();
            offset += piece.len() + 1;
            found.filter(|_| number % 2 == 0)
        })?;
        let further = lines[open + 1..].iter().map(|line| inside(prefix, line).unwrap_or(line));
        let (mut part, mut is_alone) = (Part::new(open, prefix, start, ""), at == 0);
        for line in [&text[at + start.len()..]].into_iter().chain(further) {
            let (inner, after) = line.split_once(end).unzip();
            // In a sentence, the start of a comment without its end is only text.
            let ends_sentence = !part.frame.body.is_empty() && line.trim().is_empty();
            if at > 0 && (ends_sentence || inner.unwrap_or(line).contains(start)) {
                break;
            }
            part.frame.body.push(inner.unwrap_or(line).to_owned());
            if let Some(after) = after {
                (part.is_closed, is_alone) = (true, is_alone && after.trim().is_empty());
                break;
            }
        }
        if at > 0 && !part.is_closed {
            return None;
        }
        part.info = part.frame.body.remove(0);
        part.span.1 += part.frame.body.len();
        Some((part, is_alone))
    }

    /// All lines of a comment.
    pub(crate) fn text(&self) -> String {
        format!("{}\n{}", self.info, self.frame.body.join("\n"))
    }

    /// The index of the first line in the source.
    pub(crate) fn first_line(&self) -> usize {
        self.span.0
    }

    /// The index of the last line in the source.
    pub(crate) fn last_line(&self) -> usize {
        self.span.1
    }

    /// Whether a comment was meant for this program, even if it has a slip.
    pub(crate) fn is_meant_as_directive(&self) -> bool {
        let text = self.text().to_lowercase();
        let text = text.trim_start_matches(|c: char| !c.is_alphabetic());
        let (name, rest) = text.split_at(text.find([' ', '\t', '\n', ':']).unwrap_or(text.len()));
        let (name, rest) = (name.trim_end_matches("-book"), rest.trim());
        let is_directive = |word| super::notation::DIRECTIVES.iter().any(|(mark, _)| *mark == word);
        strsim::damerau_levenshtein(name, "quorate") <= 1
            && (rest.starts_with(':')
                || rest.contains('=')
                || rest.split_whitespace().next().is_none_or(is_directive))
    }

    /// The words of the fence's line.
    fn words(&self) -> impl Iterator<Item = String> {
        let words = self.info.split(|c: char| !c.is_alphanumeric() && c != '-');
        words.filter(|word| !word.is_empty()).map(str::to_lowercase)
    }

    pub(crate) fn language(&self) -> String {
        self.words().next().unwrap_or_default()
    }

    pub(crate) fn is_shell(&self) -> bool {
        let is_usual = || SHELLS.contains(&self.language().as_str());
        self.declared.map_or_else(is_usual, |kind| kind == FenceKind::Run)
    }

    /// The title of the block, as in `title="/etc/shop.conf"`.
    pub(crate) fn title(&self) -> Option<&str> {
        let title = self.info.split_once("title=\"").and_then(|(_, rest)| rest.split('"').next());
        title.or(self.option("caption"))
    }

    /// Whether the fence names a language for data, or has no language and only settings.
    pub(crate) fn is_data(&self) -> bool {
        static SETTING: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r#"^\s*(?:[\w.-]+ += |"?[\w.-]+"?:(?: |$)|\[\S+\]$|[\[\]{},\s]+$)"#)
                .expect("a constant")
        });
        let language = self.stated_language();
        let is_setting = |line: &String| is_blank_or_comment(line) || SETTING.is_match(line);
        !self.looks_runnable()
            && (DATA.split(' ').any(|name| name == language)
                || self.is_container()
                || (self.is_bare() && self.frame.body.iter().all(is_setting)))
    }

    /// The language of the code, even in a directive.
    pub(crate) fn stated_language(&self) -> String {
        match self.directive() {
            Some(name) if CODE_DIRECTIVES.contains(&name) => {
                self.words().nth(1).unwrap_or_default()
            }
            _ => self.language(),
        }
    }

    /// Whether the fence names any shell. Only those of [`Part::is_shell`] run without a directive.
    pub(crate) fn names_shell(&self) -> bool {
        let language = self.stated_language();
        self.is_shell() || SHELLS.iter().chain(&OTHER_SHELLS).any(|shell| *shell == language)
    }

    /// Whether the fence holds a note, a tab or a diagram instead of code.
    pub(crate) fn is_container(&self) -> bool {
        let is_other = |name| !CODE_DIRECTIVES.contains(&name) && !self.names_shell();
        self.directive().is_some_and(is_other)
            || ["mdx-code-block", "mermaid"].contains(&self.language().as_str())
    }

    /// Whether the block has commands, but its fence names no shell, so that a directive must
    /// decide.
    pub(crate) fn needs_directive(&self) -> bool {
        let is_known = self.is_shell() || self.declared.is_some() || self.directive().is_some();
        !is_known && self.is_transcript()
    }

    /// Whether the fence names no real language.
    pub(crate) fn is_bare(&self) -> bool {
        ["", "text", "txt", "plain", "plaintext", "none"].contains(&self.stated_language().as_str())
    }

    /// Whether the first line, comments apart, starts with a prompt.
    pub(crate) fn is_transcript(&self) -> bool {
        let mut lines = self.frame.body.iter();
        lines
            .find(|line| !is_blank_or_comment(line))
            .is_some_and(|line| after_dollar(line).is_some())
    }

    /// Whether a reader would take the block for commands.
    pub(crate) fn looks_runnable(&self) -> bool {
        let is_shell = |word: String| SHELLS.iter().chain(&OTHER_SHELLS).any(|it| *it == word);
        let first = self.frame.body.iter().find(|line| !is_blank_or_comment(line));
        // MyST and Docusaurus put tabs into a longer fence.
        let is_tab = self.info.starts_with('{') || self.info == "mdx-code-block";

        first
            .is_some_and(|line| after_dollar(line.trim_start()).is_some() || has_login_prompt(line))
            || FOR_CLIENTS.contains(&self.language().as_str())
            || (self.is_bare() && looks_like_command(&first_command(&self.frame.body)))
            || first.is_some_and(|line| client_prompt(line).is_some())
            || self.words().take(if is_tab { 8 } else { 2 }).any(is_shell)
            || (is_tab && self.frame.body.iter().any(|line| is_fence(line)))
    }

    /// Whether the block names no language, and has the shape of SQL or of a command of `psql`.
    pub(crate) fn is_bare_sql(&self) -> bool {
        static SQL: LazyLock<Regex> = LazyLock::new(|| {
            let verbs = "ALTER|CHANGE|CREATE|DELETE|DROP|FLUSH|GRANT|INSERT|REVOKE|SELECT|SET|SHOW|\
                         START|STOP|UPDATE|USE";
            Regex::new(&format!(r"(?s)^(?:(?:{verbs})\s.*;$|\\[a-z]+(?:\s|$))"))
                .expect("a constant")
        });
        self.is_bare() && SQL.is_match(self.frame.body.join("\n").trim())
    }

    /// A transcript without the indentation that all its lines have. Any other block stays.
    pub(crate) fn unindented(&self) -> Part {
        let lines = self.frame.body.iter().filter(|line| !line.trim().is_empty());
        let depth = lines.map(|line| line.len() - line.trim_start_matches(' ').len()).min();
        let (depth, mut part) = (depth.unwrap_or(0), self.clone());
        part.frame.prefix.push_str(&" ".repeat(depth));
        for line in &mut part.frame.body {
            *line = line.get(depth..).unwrap_or_default().to_owned();
        }
        if part.is_transcript() { part } else { self.clone() }
    }

    /// Notes that the block does not run.
    pub(crate) fn skipped(&self, source: &Source, why: &'static str) -> Skipped {
        Skipped { at: source.at(self.span.0), command: first_command(&self.frame.body), why }
    }
}

/// Tools such as Python's `venv` put their name before the prompt.
const ENVIRONMENT: &str = r"\([\w.-]+\) ";

/// The rest of a line that starts with the prompt `$ ` or `(venv) $ `.
pub(crate) fn after_dollar(line: &str) -> Option<&str> {
    static PROMPT: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(&format!(r"^(?:{ENVIRONMENT})?\$ ")).expect("a constant"));
    line.get(PROMPT.find(line)?.end()..)
}

/// A prompt that names its machine, such as `root@web:~# `.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NamedPrompt<'l> {
    pub(crate) user: Option<&'l str>,
    pub(crate) host: &'l str,
    /// The rest of the line.
    pub(crate) command: &'l str,
}

impl NamedPrompt<'_> {
    /// Reads the prompts of Debian, Red Hat, SUSE and macOS, and a bare `web# `.
    pub(crate) fn of(line: &str) -> Option<NamedPrompt<'_>> {
        static PROMPT: LazyLock<Regex> = LazyLock::new(|| {
            let name = r"(?:(?<user>[a-z_][\w.-]*)@)?(?<host>[A-Za-z][\w.-]*)";
            let directory = r"(?:: ?[~/][^\s#$]* ?|:| [^\s\]]+\] ?| [~/][^\s#$]* ?|\] ?)?";
            Regex::new(&format!(r"^(?:{ENVIRONMENT})?\[?{name}{directory}[#$](?: |$)"))
                .expect("a constant")
        });
        let found = PROMPT.captures(line)?;
        let (user, host) = (found.name("user").map(|it| it.as_str()), found.name("host")?.as_str());
        let prompt = found.get(0)?.as_str();
        // Without a user, `ls /etc # why` is a command with a comment.
        let is_command = user.is_none() && !line.starts_with('[') && prompt.trim().contains(' ');
        (!is_command).then_some(NamedPrompt { user, host, command: &line[prompt.len()..] })
    }
}

/// The prompt of a client before a typed line, such as `sqlite>`, `shop=#` or `>>>`.
pub(crate) fn client_prompt(line: &str) -> Option<&str> {
    static PROMPT: LazyLock<Regex> = LazyLock::new(|| {
        let named = r"\w[\w.:()\[\]-]*[\w)\]]>|\w+=[#>]|\w+ \[\S+\]>";
        Regex::new(&format!(r"^(>>>|\(\w*db\)|{named}) +\S")).expect("a constant")
    });
    Some(PROMPT.captures(line)?.get(1)?.as_str())
}

fn has_login_prompt(line: &str) -> bool {
    NamedPrompt::of(line).is_some_and(|prompt| prompt.user.is_some())
}

/// Whether a text without a prompt has the shape of a command.
pub(crate) fn looks_like_command(text: &str) -> bool {
    static SHAPE: LazyLock<Regex> = LazyLock::new(|| {
        let (tool, flag) = (r"[\w-]*(?:ctl|cli|adm|admin) [^=]", r"(?: [^\s:=]+){0,3} --?[a-z]");
        Regex::new(&format!(r"^(?:\./\w|[a-z](?:{tool}|[\w.-]*{flag}))")).expect("a constant")
    });
    let mut words = text.split_whitespace();
    let is_known = words.next().is_some_and(|word| PROGRAMS.split(' ').any(|it| it == word));
    (is_known && words.next() != Some("=")) || SHAPE.is_match(text)
}

/// The first command of a block, without its prompt.
pub(crate) fn first_command(body: &[String]) -> String {
    let first = body.iter().find(|line| !is_blank_or_comment(line));
    let line =
        first.or(body.iter().find(|line| !line.trim().is_empty())).map_or("", |it| it.trim());
    let bare = after_dollar(line).or(line.strip_prefix("# "));
    bare.or(NamedPrompt::of(line).map(|prompt| prompt.command)).unwrap_or(line).to_owned()
}

/// Whether a line outside fences has a prompt, is an indented command, or starts a shell block of
/// Hugo or Jekyll.
pub(crate) fn starts_commands(line: &str) -> bool {
    static START: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(?:\$ |\{[{<% -]+highlight\W+(?:bash|sh|shell|console)\b)")
            .expect("a constant")
    });
    let (margin, text) = margin(line);
    let is_indented = margin.ends_with("    ") || margin.ends_with('\t');
    let is_sentence = text.ends_with(['.', ':', ',']) && !text.ends_with(" .");
    START.is_match(text)
        || has_login_prompt(text)
        || (is_indented && !is_sentence && looks_like_command(text.trim_start_matches("# ")))
}

/// Whether a line of a script is empty or a comment.
pub(crate) fn is_blank_or_comment(line: &str) -> bool {
    line.trim().is_empty() || line.trim_start().starts_with('#')
}

/// Whether a line has a comment that shows output, as in `expr 6 + 1  # => 7`.
pub(crate) fn shows_output(line: &str) -> bool {
    line.contains("# =>") || line.contains("#=>")
}

/// Reports a directive in a comment that this program does not read, such as `% quorate: skip`.
pub(crate) fn foreign_directive(source: &Source, line: usize) -> Option<Problem> {
    static FOREIGN: LazyLock<Regex> = LazyLock::new(|| {
        let signs = r#"[%{</;][^\w`]*|\.\. +|\[[^\]]*\]: *(?:#|<>) *["'(] *"#;
        Regex::new(&format!(r"(?i)^(?:{signs})quorate(?:-book)? *:")).expect("a constant")
    });
    let is_foreign = FOREIGN.is_match(margin(&source.lines[line]).1)
        && Part::comment(&source.lines, line).is_none();
    let text =
        "this sort of comment is not read; write a header or directive as `<!-- quorate: … -->`";
    is_foreign.then(|| Problem::new(source.at(line), text))
}

/// Commands that a reader would run, but a check does not.
#[derive(Clone, Debug)]
pub(crate) struct Skipped {
    pub(crate) at: At,
    /// The first of them.
    pub(crate) command: String,
    pub(crate) why: &'static str,
}

/// The fence of a block, and the text inside it.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    /// The text before the opening fence. In a list, this is the indentation or the item's marker.
    pub prefix: String,
    /// The backticks or tildes of the opening fence.
    pub(crate) mark: String,
    /// The lines between the fences, without the block's indentation.
    pub body: Vec<String>,
}

impl Frame {
    /// Indents a line as far as the block. An empty line stays empty.
    pub(crate) fn indented(&self, line: &str) -> String {
        let margin = self.prefix.replace(|c| !matches!(c, '>' | '\t'), " ");
        if line.is_empty() { margin.trim_end().to_owned() } else { margin + line }
    }
}
