//! Finds values in a YAML line that may be secret, so that logs can leave them out. Only the values
//! of fields that are known to be harmless are logged.

/// Fields that never contain secrets. They hold names, paths and permissions.
const HARMLESS: [&str; 53] = [
    "after",
    "allow",
    "as",
    "before",
    "channel",
    "collect",
    "comment",
    "creates",
    "cwd",
    "depend",
    "edges",
    "exec",
    "expect",
    "export",
    "file",
    "final",
    "force",
    "from",
    "gone",
    "graph",
    "group",
    "hosts",
    "into",
    "key",
    "kind",
    "kv",
    "labels",
    "line",
    "link",
    "meta",
    "mode",
    "mtimes",
    "name",
    "noop",
    "notify",
    "owner",
    "path",
    "pattern",
    "poll",
    "purge",
    "recurse",
    "resources",
    "rule",
    "sema",
    "source",
    "state",
    "symlink",
    "timeout",
    "to",
    "user",
    "watchfiles",
    "when",
    "within",
];

/// How far back, in bytes, to search for the YAML keys under which a line is nested.
const ABOVE_BYTES: usize = 64 * 1024;

/// The message that stands in for a mistake in a field that is made from `secret`. The real message
/// could quote the value in a form that no search finds.
pub fn without_details(field: Option<&str>, secret: &str) -> String {
    let subject = field.map_or_else(|| "a field".to_owned(), |name| format!("`{name}`"));
    format!("{subject} is not valid; the details could reveal {secret}")
}

/// Returns the offset at which a possible secret starts in the line `text[line..end]`.
pub(super) fn secret_start(text: &str, (line, end): (usize, usize)) -> Option<usize> {
    let shown = text.get(line..end)?;
    if line > 0 && text.as_bytes()[line - 1] != b'\n' {
        // The excerpt starts in the middle of a long line. The field that it belongs to is unknown,
        // so hide the whole excerpt.
        return Some(line);
    }
    let content = line + shown.len() - shown.trim_start().len();
    let fields = fields(shown);
    let before = &text[..line];
    let hidden = match fields.iter().find(|(name, _)| !HARMLESS.contains(name)) {
        _ if is_part_of_a_secret(before, shown, fields.is_empty()) => Some(content),
        other => other.map(|(_, value)| line + value),
    };
    hidden.filter(|_| !shown.trim().is_empty())
}

/// Whether the line may be part of a secret value that starts further up. The function walks up
/// through the YAML keys that enclose the line, using their indentation. The line is safe to show
/// only if each of these keys is in [`HARMLESS`] or names a resource kind. Every key directly below
/// `resources` names a kind.
///
/// The parameter `is_text` means that the line has no `key:` of its own. For such a line, the
/// nearest enclosing key must be in [`HARMLESS`]. The name of a kind is not enough.
fn is_part_of_a_secret(before: &str, line: &str, is_text: bool) -> bool {
    let own = Indent::of(line);
    let mut limit = own.limit();
    let from = before.floor_char_boundary(before.len().saturating_sub(ABOVE_BYTES));
    let mut is_covered = false;
    // The last key that was found is harmless only as the name of a kind.
    let mut expects_resources = false;
    for above in before[from..].lines().rev() {
        if limit == 0 {
            break;
        }
        if above.trim().is_empty() || above.trim_start().starts_with('#') {
            continue;
        }
        let indent = Indent::of(above);
        if indent.field < limit {
            let fields = fields(above);
            if std::mem::take(&mut expects_resources) && !above.starts_with("resources:") {
                return true;
            }
            if fields.iter().any(|(name, _)| !HARMLESS.contains(name)) {
                let is_bare_key = indent.item.is_none() && above.trim_end().ends_with(':');
                if !is_bare_key || (is_text && !is_covered) {
                    return true;
                }
                expects_resources = true;
            }
            is_covered |= !fields.is_empty();
            limit = indent.limit();
        } else if indent.item.is_some_and(|item| item < limit) {
            limit = indent.limit();
        }
    }
    // The loop found no key that makes the line secret. To be safe, still hide the line if the
    // search reached its limit (`ABOVE_BYTES`) before finding the outermost key. Also hide a line
    // that has neither a `key:` of its own nor an enclosing key.
    expects_resources || (limit > 0 && from > 0) || (is_text && !is_covered)
}

/// The indentation of a YAML line.
struct Indent {
    /// The column of the dash, if the line starts a list item.
    item: Option<usize>,
    /// The column at which the line's content starts, after the indentation and any list dashes.
    field: usize,
}

impl Indent {
    fn of(line: &str) -> Indent {
        let item = line.len() - line.trim_start().len();
        let field = line.len() - line.trim_start_matches([' ', '-']).len();
        let is_item = line[item..].starts_with("- ") || line[item..].trim_end() == "-";
        match is_item {
            true => Indent { item: Some(item), field },
            false => Indent { item: None, field: item },
        }
    }

    /// Returns a column limit: this line's parent key must start to the left of that column.
    ///
    /// Usually, this limit is the line's own indentation. For a list item, YAML allows the parent
    /// key to start in the same column as the dash. The limit for a list item is therefore the
    /// column after the dash.
    fn limit(&self) -> usize {
        self.item.map_or(self.field, |item| item + 1)
    }
}

/// Returns the YAML keys in a line. Each key comes with the byte offset just after its colon.
fn fields(line: &str) -> Vec<(&str, usize)> {
    let ends = line.match_indices(':').map(|(at, _)| at);
    let ends = ends.filter(|at| line[at + 1..].chars().next().is_none_or(char::is_whitespace));
    let name = |end: usize| {
        let before = &line[..end];
        let start = before.rfind([',', '{', '[']).map_or(0, |at| at + 1);
        let name = before[start..].trim().trim_start_matches("- ").trim();
        (name.trim_matches(['"', '\'']), end + 1)
    };
    ends.map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(text: &str, wanted: &str) -> String {
        let at = text.find(wanted).unwrap();
        let line = text[..at].rfind('\n').map_or(0, |at| at + 1);
        let end = text[at..].find('\n').map_or(text.len(), |end| at + end);
        let until = secret_start(text, (line, end)).unwrap_or(end);
        text[line..until].trim().to_owned()
    }

    #[test]
    fn logs_omit_values_that_may_be_secret() {
        let text = "
graph: g
resources:
  file:
  - name: /etc/a
    mode: rw
    content: s3cret
    contnet: s3cret
  - {name: /b, content: s3cret, mode: 7}
  - name: /c
    content: |
      s3cret
      password: s3cret
    hosts:
    - web1
";
        for (line, shown) in [
            ("graph", "graph: g"),
            ("mode: rw", "mode: rw"),
            ("content: s3cret\n", "content:"),
            ("contnet", "contnet:"),
            ("{name: /b", "- {name: /b, content:"),
            ("      s3cret\n", ""),
            ("password", ""),
            ("- web1", "- web1"),
        ] {
            assert_eq!(logged(text, line), shown, "{line}");
        }
    }

    #[test]
    fn logs_omit_text_without_a_field() {
        let pasted =
            "resources:\n  file:\n  - name: /a\n    content: |\n-----BEGIN KEY-----\ns3cret\n";
        assert_eq!(logged(pasted, "-----BEGIN"), "");
        assert_eq!(logged(pasted, "s3cret"), "");
        assert_eq!(logged("s3cret", "s3cret"), "");
    }

    #[test]
    fn logs_omit_field_like_lines_inside_a_value() {
        let text = "
resources:
  file:
  - name: /a
    content: |
      # c
      key: s3cret

        mode: s3cret
  exec:
  - name: b
    env:
      user: s3cret
  password:
  - name: c
    mode: 7
  value:
  - value:
      s4cret
  exec:
  - env: {user: a,
      mode: s5cret}
";
        for (line, shown) in [
            ("key: s3cret", ""),
            ("mode: s3cret", ""),
            ("user: s3cret", ""),
            ("mode: 7", "mode: 7"),
            ("s4cret", ""),
            ("mode: s5cret", ""),
        ] {
            assert_eq!(logged(text, line), shown, "{line}");
        }
    }

    #[test]
    fn logs_omit_the_middle_of_a_long_line() {
        let text = "content: s3cret, mode: zz";
        assert_eq!(secret_start(text, (10, text.len())), Some(10));
    }
}
