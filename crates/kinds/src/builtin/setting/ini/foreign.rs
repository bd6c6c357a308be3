//! Guards the files that only look like settings, such as those of nginx, HAProxy and YAML.

use super::Wanted;
use super::dialect::Patterns;
use super::document::Document;
use super::line::{
    Entry, Found, Line, Role, Separator, blanks, code, settings, starts_block, unquote,
};

const INSTEAD: &str = "use a `line` resource, or a `file` with a template";

/// What nginx accepts outside of its blocks.
const NGINX_MAIN: Patterns = Patterns(
    "user pid env daemon error_log include load_module lock_file master_process pcre_jit \
     ssl_engine thread_pool timer_resolution working_directory worker_p* worker_rlimit_* \
     worker_cpu_affinity worker_shutdown_timeout",
);

/// How the settings of a file are grouped, if not by sections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Nesting {
    Flat,
    Braces,
    Tags,
    /// As in HAProxy.
    Indented,
    Yaml,
    /// JSON or XML, which ends with its outermost block.
    Closed,
}

/// How many more brackets the text opens than it closes.
fn open_brackets(text: &[u8]) -> isize {
    text.iter().map(|it| isize::from(b"[{(".contains(it)) - isize::from(b"]})".contains(it))).sum()
}

impl Document {
    pub(super) fn find_nesting(&self) -> Nesting {
        if !self.dialect.is_general() || self.has_sections() {
            return Nesting::Flat;
        }
        let counts = &self.counts;
        let all = || settings(&self.lines);
        let first = all().next().map_or(&b""[..], code);
        let opens_level = |((_, outer), (_, inner)): (Found<'_>, Found<'_>)| {
            outer.indent.is_empty() && inner.indent.len() + usize::from(inner.indent == b"\t") > 1
        };
        let has_level = || counts.indented > 0 && all().zip(all().skip(1)).any(opens_level);
        match self.style {
            _ if first.starts_with(b"{") || first.starts_with(b"<?xml") => Nesting::Closed,
            Separator::Colon if first == b"---" || has_level() => Nesting::Yaml,
            _ if counts.opening_braces > 0 => Nesting::Braces,
            _ if counts.closing_tags > 0 => Nesting::Tags,
            Separator::Space if 2 * counts.indented > counts.settings && has_level() => {
                Nesting::Indented
            }
            _ => Nesting::Flat,
        }
    }

    /// Fails if the value seems to go on in the next line.
    pub(super) fn check_single_line(&self, (line, entry): Found<'_>) -> Result<(), String> {
        let is_name = |key: &[u8]| {
            key.iter().all(|byte| byte.is_ascii_alphanumeric() || b" _-.:".contains(byte))
        };
        let continues = |next: Entry<'_>| {
            let is_deeper = next.indent.len() > entry.indent.len();
            match (entry.separator, entry.value) {
                (_, [b'[' | b'{' | b'(', ..] | [.., b'{']) if open_brackets(entry.value) > 0 => {
                    true
                }
                (_, [b'"', rest @ ..]) if !rest.contains(&b'"') || rest == b"\"\"" => true,
                (Separator::Space, _) if self.has_semicolons() => !line.text.contains(&b';'),
                (Separator::Space, _) => {
                    is_deeper && entry.indent.is_empty() && self.nesting == Nesting::Indented
                }
                (_, []) => is_deeper || next.key == b"-",
                (_, [.., b','] | [b'|' | b'>']) => is_deeper,
                _ => {
                    let is_aligned = next.indent.len() >= entry.value_range().start;
                    is_deeper
                        && (next.separator == Separator::Space || !is_name(next.key) || is_aligned)
                }
            }
        };
        let next = self.after(line).iter().find(|next| !next.is_remark());
        let goes_on = self.dialect.is_general()
            && next.is_some_and(|next| {
                next.role == Role::Other || next.entry().is_some_and(continues)
            });
        if goes_on {
            let number = line.number;
            return Err(format!(
                "the value in line {number} has several lines; join them first, or {INSTEAD}"
            ));
        }
        Ok(())
    }

    /// Whether most statements end with `;`.
    pub(super) fn has_semicolons(&self) -> bool {
        self.dialect.is_general() && !self.has_sections() && self.counts.semicolon_lead > 0
    }

    /// Fails if `section` names a block that this file does not write in brackets.
    pub(super) fn check_no_block(&self, section: &str) -> Result<(), String> {
        let is_foreign = self.style != Separator::Equals
            && self.counts.settings > 0
            && !self.has_sections()
            && !starts_block(section.as_bytes(), self.dialect, self.style);
        if self.nesting == Nesting::Flat && !self.has_semicolons() && !is_foreign {
            return Ok(());
        }
        Err(format!("it has no sections in brackets, so `{section}` cannot be one; {INSTEAD}"))
    }

    /// Fails if this spelling of a value would damage the file. `rest` follows it in its line.
    pub(super) fn check_value(&self, value: &[u8], rest: &[u8]) -> Result<(), String> {
        let is_ended = value.ends_with(b";")
            || value.windows(3).any(|it| it == b"; #")
            || rest.trim_ascii_start().starts_with(b";");
        if self.has_semicolons() && !is_ended {
            return Err(format!("its settings end with `;`; add one to `value`, or {INSTEAD}"));
        }
        let has_sign = value.windows(2).any(|pair| pair == b": " || pair == b" #")
            || matches!(value, [b'*' | b'@' | b'%' | b'#' | b'`', ..]);
        let is_closed = unquote(value).is_some() || matches!(value, [b'[' | b'{', ..]);
        if has_sign && !is_closed && self.nesting == Nesting::Yaml {
            return Err(format!("it is YAML, so the value needs its own quotes; or {INSTEAD}"));
        }
        Ok(())
    }

    /// Fails if the end of the file is the wrong place for a new key. Returns a warning if it may
    /// be.
    pub(super) fn check_end(&self, wanted: &Wanted<'_>) -> Result<Option<String>, String> {
        let key = wanted.key;
        let is_nginx =
            || settings(&self.lines).any(|(_, it)| matches!(it.key, b"http" | b"events"));
        let is_sure = match self.nesting {
            _ if self.style != Separator::Space
                && Patterns("*/nginx/*.conf").has(&wanted.path.to_string_lossy()) =>
            {
                true
            }
            Nesting::Tags
                if settings(&self.lines).take(2).any(|it| it.1.key == b"<VirtualHost") =>
            {
                true
            }
            Nesting::Flat | Nesting::Tags => return Ok(None),
            Nesting::Braces
                if (NGINX_MAIN.has(key) && is_nginx())
                    || key.contains("::")
                    || self.style == Separator::Equals =>
            {
                return Ok(None);
            }
            Nesting::Braces => is_nginx(),
            Nesting::Yaml => false,
            Nesting::Indented | Nesting::Closed => true,
        };
        if is_sure {
            return Err(format!("it has blocks, and the place of `{key}` is not clear; {INSTEAD}"));
        }
        Ok(Some(format!("`{key}` goes outside of all blocks; to put it into one, {INSTEAD}")))
    }

    /// The indentation for a key below its comment, if the indentation has a meaning.
    pub(super) fn level_of<'l>(&self, comment: &'l Line) -> Option<&'l [u8]> {
        (self.nesting != Nesting::Flat).then(|| &comment.text[..blanks(&comment.text)])
    }
}
