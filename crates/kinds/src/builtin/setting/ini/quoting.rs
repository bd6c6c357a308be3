//! Spells a value so that the program reads it back.

use super::dialect::{Patterns, assignment};
use super::line::{is_plain, shell_length, unquote};

/// The rules for quotes and escapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quoting {
    /// The agent only copies the quotes that the file has.
    Unknown,
    /// Quotes are part of the value.
    Never,
    Ssh,
    Shell,
    Systemd,
    PostgreSql,
    MySql,
    Redis,
    Php,
    Postfix,
}

/// The keys of OpenSSH that take one path. Most others take a list of words, or a command.
const SSH_PATHS: Patterns = Patterns(
    "banner chrootdirectory hostkey hostcertificate pidfile modulifile trustedusercakeys \
     revokedkeys xauthlocation authorizedprincipalsfile identityfile identityagent \
     certificatefile controlpath",
);

/// The keys of Redis that take a list of words.
const REDIS_LISTS: Patterns = Patterns(
    "bind save replicaof slaveof client-output-buffer-limit rename-command loadmodule user \
     sentinel oom-score-adj-values latency-tracking-info-percentiles shutdown-on-*",
);

/// PHP turns these words into `1` or nothing, and rejects them beside other words.
const PHP_WORDS: Patterns = Patterns("on off yes no true false none null");

impl Quoting {
    /// The text for `value`. It has the quote `preferred` if that keeps its meaning. `None` if the
    /// value has no sure spelling.
    pub(super) fn spell(self, key: &str, value: &str, preferred: Option<char>) -> Option<String> {
        let trimmed = value.trim_ascii();
        let is_impossible = match self {
            Quoting::Ssh => trimmed.is_empty(),
            Quoting::Systemd => trimmed.bytes().rev().take_while(|it| *it == b'\\').count() % 2 > 0,
            _ => false,
        };
        if is_impossible {
            return None;
        }
        if self == Quoting::Postfix {
            // Postfix rejects a `$` without a name, unless it is doubled.
            let is_name = |c: char| c.is_ascii_alphanumeric() || "_{(".contains(c);
            let double = |part: &str| {
                part.split('$').map(str::to_owned).reduce(|done, next| {
                    done + if next.starts_with(is_name) { "$" } else { "$$" } + &next
                })
            };
            return Some(Vec::from_iter(trimmed.split("$$").filter_map(double)).join("$$"));
        }
        if self.is_verbatim(key, trimmed) || (preferred.is_none() && self.may_be_bare(key, value)) {
            return Some(trimmed.to_owned());
        }
        let wrapped = |quote: char| format!("{quote}{value}{quote}");
        let escaped = |special: &str| {
            let escapes = |c| special.contains(c).then_some('\\').into_iter().chain([c]);
            format!("\"{}\"", value.chars().flat_map(escapes).collect::<String>())
        };
        let is_raw = preferred == Some('\'') && !value.contains('\'');
        Some(match (self, preferred) {
            (Quoting::Unknown | Quoting::Never | Quoting::Systemd, _) => {
                let quoted = wrapped(preferred.unwrap_or('"'));
                unquote(quoted.as_bytes())?;
                quoted
            }
            (Quoting::PostgreSql, Some('\'')) if has_own_escapes(value, &["''", "\\'", "\\\\"]) => {
                wrapped('\'')
            }
            (Quoting::PostgreSql, _) => {
                format!("'{}'", value.replace('\\', "\\\\").replace('\'', "''"))
            }
            (_, Some('"')) if has_own_escapes(value, &["\\\"", "\\\\", "\\$"]) => wrapped('"'),
            (Quoting::Shell, Some('\'')) => format!("'{}'", value.replace('\'', r"'\''")),
            (Quoting::Shell, _) if expands(value) => with_expansions(value)?,
            (Quoting::Shell, _) => escaped("\"\\`$"),
            (Quoting::Php, _) if is_raw => wrapped('\''),
            (Quoting::Php, _) if value.contains("${") && !expands(value) => escaped("\"\\$"),
            _ if is_raw && !value.contains('\\') => wrapped('\''),
            _ => escaped("\"\\"),
        })
    }

    /// Whether the value brings its own quotes, or is something that quotes would break.
    fn is_verbatim(self, key: &str, value: &str) -> bool {
        let own_quote = unquote(value.as_bytes()).map(|(quote, _)| quote);
        match self {
            Quoting::Never | Quoting::Postfix => true,
            Quoting::PostgreSql => own_quote == Some(b'\''),
            Quoting::Shell => {
                let is_quoted = value.starts_with(['"', '\'']) && value.ends_with(['"', '\'']);
                is_quoted && is_shell_word(value)
            }
            _ if own_quote.is_some() => true,
            Quoting::Ssh => !SSH_PATHS.has(key) && !is_plain(value.as_bytes()),
            Quoting::Redis => REDIS_LISTS.has(key) && !value.is_empty(),
            Quoting::Systemd => {
                let is_list = value.contains(' ') && !is_one_variable(key, value);
                is_list || value.is_empty() || value.contains(['"', '\''])
            }
            Quoting::Php if value.starts_with("${") && value.ends_with('"') => true,
            Quoting::Php => {
                let words = value.split([' ', '&', '|', '~', '^', '!', '(', ')']);
                let mut words = words.filter(|word| !word.is_empty());
                ["E_", " & ", " | "].iter().any(|it| value.contains(it))
                    && words.all(|word| word.starts_with("E_") || word.parse::<i64>().is_ok())
            }
            Quoting::Unknown | Quoting::MySql => false,
        }
    }

    /// Whether the program reads the value without quotes.
    fn may_be_bare(self, key: &str, value: &str) -> bool {
        let lacks = |special: &str| !value.contains(|c| special.contains(c));
        let is_trimmed = value.trim_ascii() == value;
        match self {
            Quoting::Unknown | Quoting::Never | Quoting::Postfix => true,
            // A number with a comment is no password.
            Quoting::PostgreSql | Quoting::MySql
                if let Some((number, _)) = value.split_once(" # ")
                    && number.trim_end_matches(char::is_alphabetic).parse::<u64>().is_ok() =>
            {
                true
            }
            Quoting::Systemd => !is_one_variable(key, value.trim_ascii()),
            Quoting::Ssh => lacks(" \t\"'\\") && !value.starts_with(['#', '=']),
            Quoting::Redis => !value.is_empty() && lacks(" \t\"'"),
            Quoting::MySql => {
                is_trimmed && lacks("#\"'") && !value.replace("\\\\", "").contains('\\')
            }
            Quoting::Shell => {
                let has_own = value.starts_with(['"', '\''])
                    || value.starts_with("$'")
                    || value.contains("\\$");
                let is_array = value.starts_with('(') && value.ends_with(')') && lacks("|&;<>");
                !value.replace("\\ ", "").contains(|c| " \t|&;<>()'\"\\`$".contains(c))
                    || ((is_array || has_own || expands(value)) && is_shell_word(value))
            }
            Quoting::PostgreSql => {
                let is_digits = |it: &str| !it.is_empty() && it.bytes().all(|c| c.is_ascii_digit());
                let number = value.strip_prefix(['-', '+']).unwrap_or(value);
                // Exactly two names with a dot between them can only be a key.
                let is_word = value.starts_with(|c: char| c.is_ascii_alphabetic())
                    && value.chars().all(|c| c.is_ascii_alphanumeric() || "_-.:/".contains(c))
                    && (value.matches('.').count() != 1 || !lacks("-:/"));
                is_word
                    || is_digits(number.trim_end_matches(|c: char| c.is_ascii_alphabetic()))
                    || is_digits(&number.replacen('.', "", 1))
            }
            Quoting::Php => {
                let has_word = value.split([' ', '\t']).any(|word| PHP_WORDS.has(word));
                is_trimmed
                    && lacks("=;\"'()|&~!^")
                    && (lacks("${}") || expands(value))
                    && (!has_word || (lacks(" \t") && !key.contains("samesite")))
            }
        }
    }
}

/// Whether the value has such escapes, and no other backslash or quote. The first escape is that of
/// the quote.
fn has_own_escapes(value: &str, escapes: &[&str]) -> bool {
    let mut rest = value;
    let mut has_any = false;
    while let Some(at) = rest.find(|c| c == '\\' || escapes[0].ends_with(c)) {
        let Some(after) = escapes.iter().find_map(|it| rest[at..].strip_prefix(it)) else {
            return false;
        };
        rest = after;
        has_any = true;
    }
    has_any
}

/// Whether the value asks for `$NAME`, `${NAME}` or the output of a command. A text such as
/// `pa$$word` or the hash `$6$salt$…` does not.
fn expands(value: &str) -> bool {
    let is_name = |text: &str| text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    let is_expansion = |(at, sign): (usize, &str)| {
        let before = &value[..at];
        match (sign, &value[at + 1..]) {
            ("`", rest) => {
                (at == 0 || before.ends_with([' ', '='])) && is_name(rest) && rest.contains('`')
            }
            _ if before.ends_with('$') => false,
            (_, rest) if rest.starts_with('{') => rest.contains('}'),
            (_, rest) if rest.starts_with('(') => rest.contains(')'),
            (_, rest) => is_name(rest),
        }
    };
    !matches!(value.as_bytes(), [b'$', b'0'..=b'9', ..])
        && value.match_indices(['$', '`']).any(is_expansion)
}

/// Puts a value into double quotes, and leaves its expansions as they are.
fn with_expansions(value: &str) -> Option<String> {
    let mut quoted = String::from('"');
    let mut rest = value;
    while let Some(first) = rest.chars().next() {
        let length = match rest.as_bytes() {
            [b'$', b'(', inner @ ..] => 3 + shell_length(inner, b")")?,
            [b'$', b'{', inner @ ..] => 3 + shell_length(inner, b"}")?,
            [b'`', inner @ ..] if let Some(end) = inner.iter().position(|it| *it == b'`') => {
                2 + end
            }
            [b'\\', b'$', ..] => 2,
            _ => {
                quoted.extend("\"\\`".contains(first).then_some('\\'));
                first.len_utf8()
            }
        };
        quoted += rest.get(..length)?;
        rest = &rest[length..];
    }
    Some(quoted + "\"")
}

fn is_shell_word(value: &str) -> bool {
    shell_length(value.as_bytes(), b" \t;&|<>)") == Some(value.len())
}

/// Whether this is one variable with spaces for systemd, as in `Environment=OPTS=-a -b`.
fn is_one_variable(key: &str, value: &str) -> bool {
    key.ends_with("Environment")
        && assignment(value.as_bytes()).is_some()
        && value.split_whitespace().any(|word| assignment(word.as_bytes()).is_none())
}
