//! Reads what `book.toml` says to this tool.

use super::{At, Problem, header};

/// The keys of `[preprocessor.quorate]` that mdBook reads.
const MDBOOK_KEYS: [&str; 5] = ["command", "after", "before", "renderers", "optional"];

/// These keys chose between notations. They have no effect, and `convert` removes them.
const OLD_KEYS: [&str; 2] = ["language", "marks"];

/// The settings of a book.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    /// The directory of the chapters, below that of the book.
    pub(crate) src: String,
    /// Where the paths in messages and in `book.toml` start, seen from the book's directory.
    pub(crate) root: Option<String>,
    /// The defaults for the header of each chapter.
    pub(crate) defaults: toml::Table,
    /// Whether `accept` makes all blocks readable as plain Markdown, not only the listings.
    pub(crate) is_plain: bool,
}

/// Reads the text of `book.toml`, which messages call `file`. A book without it has an empty text.
pub(crate) fn parse(text: &str, file: &str) -> Result<Settings, Vec<Problem>> {
    let at = |offset: usize| At {
        file: file.into(),
        line: text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1,
    };
    let all: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        vec![Problem::new(at(error.span().map_or(0, |span| span.start)), error.message())]
    })?;
    let src = all.get("book").and_then(|book| book.get("src")?.as_str()).unwrap_or("src");
    let own = all.get("preprocessor").and_then(|all| all.get("quorate")?.as_table());
    let mut defaults = own.cloned().unwrap_or_default();
    defaults.retain(|key, _| !MDBOOK_KEYS.contains(&key) && !OLD_KEYS.contains(&key));
    let at = at(text.find("[preprocessor.quorate]").unwrap_or(0));
    let root = match defaults.remove("root") {
        Some(toml::Value::String(root)) => Some(root),
        Some(_) => return Err(vec![Problem::new(at, "`root` must be a path, like \"..\"")]),
        None => None,
    };
    let is_plain = defaults.remove("plain").map_or(Some(false), |value| value.as_bool());
    let is_plain =
        is_plain.ok_or_else(|| vec![Problem::new(at.clone(), "`plain` must be true or false")])?;
    header::check_defaults(&defaults, &at)?;
    Ok(Settings { src: src.to_owned(), root, defaults, is_plain })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn keys_of_mdbook_are_no_defaults() {
        let text = "[book]\r\nsrc = 'docs'\r\n[preprocessor.quorate]\r\ncommand = 'x'\r\n\
                    nodes = 2\r\nroot = '..'\r\n";
        let settings = parse(text, "book.toml").unwrap();
        assert_eq!((settings.src.as_str(), settings.root.as_deref()), ("docs", Some("..")));
        assert_eq!(settings.defaults.keys().collect::<Vec<_>>(), ["nodes"]);
    }

    #[test]
    fn misspelt_default_is_reported_with_its_table() {
        let text = "[book]\n[preprocessor.quorate]\nlanguage = 2\npackage = ['jq']\n";
        let problems = parse(text, "book.toml").unwrap_err();
        let expected = "book.toml:2: unknown header key `package`; did you mean `packages`?";
        assert_eq!(problems[0].to_string(), expected);
    }
}
