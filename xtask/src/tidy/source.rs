//! Parses a Rust file for `cargo xtask tidy`. This module finds out which parts of the file are
//! test code. From the other parts, it collects all Rust paths, such as `crate::a::B`.

use std::ops::RangeInclusive;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// A parsed file.
pub(super) struct Source {
    /// The file's path, relative to the repository's root.
    pub(super) path: String,
    /// The file's source code.
    pub(super) text: String,
    /// The folder of the file's crate, and its module path: `["crates/base/", "store", "memory"]`.
    pub(super) module: Vec<String>,
    /// The syntax tree.
    pub(super) tree: syn::File,
    /// Whether the whole file is test code.
    pub(super) is_test: bool,
    /// The line ranges of the file's test code: items that are marked `#[test]` or `#[cfg(test)]`.
    pub(super) test_lines: Vec<RangeInclusive<usize>>,
}

/// A Rust path that occurs in non-test code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Named {
    /// The segments of the path.
    pub(super) parts: Vec<String>,
    /// The number of the source line that contains this Rust path.
    pub(super) line: usize,
}

impl Source {
    /// Parses a file. If it is not valid Rust, the error names the line.
    pub(super) fn parse(path: &str, text: &str) -> Result<Source, String> {
        let tree = syn::parse_file(text).map_err(|error| {
            format!("cannot parse the file: {error} (line {})", error.span().start().line)
        })?;
        let module = module_of(path);
        let is_test = module.is_none() || has_test_attribute(&tree.attrs);
        let mut tests = TestLines::default();
        tests.visit_file(&tree);
        Ok(Source {
            path: path.into(),
            text: text.into(),
            module: module.unwrap_or_default(),
            tree,
            is_test,
            test_lines: tests.found,
        })
    }

    /// Whether a line belongs to test code.
    pub(super) fn in_test(&self, line: usize) -> bool {
        self.is_test || self.test_lines.iter().any(|lines| lines.contains(&line))
    }

    /// The test-only modules that this file declares, as in `#[cfg(test)] mod tests;`. Each is
    /// returned in the form of [`Source::module`].
    pub(super) fn test_modules(&self) -> Vec<Vec<String>> {
        let of_tests = self.tree.items.iter().filter_map(|item| match item {
            syn::Item::Mod(item) if item.content.is_none() && is_for_tests(&item.attrs) => {
                Some(item)
            }
            _ => None,
        });
        let folder = self.path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let module = |item: &syn::ItemMod| match named_path(&item.attrs) {
            Some(file) => module_of(&format!("{folder}/{file}")).unwrap_or_default(),
            None => [self.module.clone(), vec![item.ident.to_string()]].concat(),
        };
        of_tests.map(module).collect()
    }

    /// Returns all Rust paths in this file, such as `std::fs::read`. Skips test code. The search
    /// covers `use` declarations, expressions, types and macro arguments.
    pub(super) fn names(&self) -> Vec<Named> {
        let mut names = Names { found: Vec::new() };
        if !self.is_test {
            names.visit_file(&self.tree);
        }
        names.found
    }
}

/// Converts a file path to the form of [`Source::module`]. Returns `None` for a file outside `src`.
fn module_of(path: &str) -> Option<Vec<String>> {
    let (package, inner) = path.split_once("src/")?;
    let stem = inner.strip_suffix(".rs")?;
    let mut parts: Vec<String> =
        [package].into_iter().chain(stem.split('/')).map(Into::into).collect();
    if parts.last().is_some_and(|last| last == "mod") || matches!(stem, "lib" | "main") {
        parts.pop();
    }
    Some(parts)
}

/// Whether the attributes mark test code, such as `#[cfg(test)]`, `#[cfg(all(test, …))]` or
/// `#[test]`.
pub(super) fn is_for_tests(attributes: &[syn::Attribute]) -> bool {
    has_test_attribute(attributes)
        || attributes.iter().any(|attribute| {
            attribute.path().segments.last().is_some_and(|segment| segment.ident == "test")
        })
}

/// The file named in `#[path = "…"]`.
fn named_path(attributes: &[syn::Attribute]) -> Option<String> {
    attributes.iter().find_map(|attribute| match &attribute.meta {
        syn::Meta::NameValue(pair) if pair.path.is_ident("path") => match &pair.value {
            syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) => Some(text.value()),
            _ => None,
        },
        _ => None,
    })
}

fn has_test_attribute(attributes: &[syn::Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let syn::Meta::List(list) = &attribute.meta else { return false };
        if !list.path.is_ident("cfg") {
            return false;
        }
        let words: String = list.tokens.to_string().split_whitespace().collect();
        words == "test" || words.starts_with("all(test,") || words.contains(",test)")
    })
}

fn attributes_of(item: &syn::Item) -> &[syn::Attribute] {
    match item {
        syn::Item::Const(item) => &item.attrs,
        syn::Item::Enum(item) => &item.attrs,
        syn::Item::Fn(item) => &item.attrs,
        syn::Item::Impl(item) => &item.attrs,
        syn::Item::Macro(item) => &item.attrs,
        syn::Item::Mod(item) => &item.attrs,
        syn::Item::Static(item) => &item.attrs,
        syn::Item::Struct(item) => &item.attrs,
        syn::Item::Trait(item) => &item.attrs,
        syn::Item::Type(item) => &item.attrs,
        syn::Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

/// Finds the line ranges of items that are marked `#[test]` or `#[cfg(test)]`.
#[derive(Default)]
struct TestLines {
    found: Vec<RangeInclusive<usize>>,
}

impl Visit<'_> for TestLines {
    fn visit_item(&mut self, item: &syn::Item) {
        if is_for_tests(attributes_of(item)) {
            let span = item.span();
            self.found.push(span.start().line..=span.end().line);
        } else {
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item_fn(&mut self, item: &syn::ImplItemFn) {
        if is_for_tests(&item.attrs) {
            let span = item.span();
            self.found.push(span.start().line..=span.end().line);
        }
    }
}

/// A syntax tree visitor that gathers the Rust paths in a file, such as `crate::a::B`.
struct Names {
    found: Vec<Named>,
}

impl Names {
    fn note(&mut self, parts: Vec<String>, line: usize) {
        self.found.push(Named { parts, line });
    }

    fn note_tree(&mut self, before: &[String], tree: &syn::UseTree) {
        let with = |name: String| [before.to_vec(), vec![name]].concat();
        match tree {
            syn::UseTree::Path(path) => self.note_tree(&with(path.ident.to_string()), &path.tree),
            syn::UseTree::Name(name) => {
                self.note(with(name.ident.to_string()), name.ident.span().start().line);
            }
            syn::UseTree::Rename(name) => {
                self.note(with(name.ident.to_string()), name.ident.span().start().line);
            }
            syn::UseTree::Glob(glob) => self.note(before.to_vec(), glob.span().start().line),
            syn::UseTree::Group(group) => {
                group.items.iter().for_each(|item| self.note_tree(before, item));
            }
        }
    }

    /// Finds paths in a macro's unparsed arguments, by looking for identifiers separated by `::`.
    fn note_tokens(&mut self, tokens: TokenStream) {
        let trees: Vec<TokenTree> = tokens.into_iter().collect();
        let mut at = 0;
        while at < trees.len() {
            match &trees[at] {
                TokenTree::Group(group) if group.delimiter() != Delimiter::None => {
                    self.note_tokens(group.stream());
                    at += 1;
                }
                TokenTree::Ident(first) => {
                    let mut parts = vec![first.to_string()];
                    let line = first.span().start().line;
                    at += 1;
                    while let Some([a, b, TokenTree::Ident(next)]) = trees.get(at..at + 3)
                        && is_colon(a)
                        && is_colon(b)
                    {
                        parts.push(next.to_string());
                        at += 3;
                    }
                    if parts.len() > 1 {
                        self.note(parts, line);
                    }
                }
                _ => at += 1,
            }
        }
    }
}

fn is_colon(tree: &TokenTree) -> bool {
    matches!(tree, TokenTree::Punct(punct) if punct.as_char() == ':')
}

impl Visit<'_> for Names {
    fn visit_item(&mut self, item: &syn::Item) {
        if is_for_tests(attributes_of(item)) {
            return;
        }
        match item {
            syn::Item::Use(item) => self.note_tree(&[], &item.tree),
            _ => visit::visit_item(self, item),
        }
    }

    fn visit_impl_item_fn(&mut self, item: &syn::ImplItemFn) {
        if !is_for_tests(&item.attrs) {
            visit::visit_impl_item_fn(self, item);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let parts: Vec<String> = path.segments.iter().map(|part| part.ident.to_string()).collect();
        if parts.len() > 1 {
            self.note(parts, path.span().start().line);
        }
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.note_tokens(call.tokens.clone());
        visit::visit_macro(self, call);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(path: &str, text: &str) -> Vec<String> {
        let source = Source::parse(path, text).expect("the fixture is Rust");
        source.names().into_iter().map(|name| name.parts.join("::")).collect()
    }

    #[test]
    fn paths_are_found_in_use_in_code_and_in_macros() {
        let text = "use crate::{a, b::c as d};
fn f(x: crate::e::X) { println!(\"{}\", [crate::g::h()][0]); super::i(); self::j::k(); }";
        let expected =
            ["crate::a", "crate::b::c", "crate::e::X", "crate::g::h", "super::i", "self::j::k"];
        assert_eq!(names("src/engine/step.rs", text), expected);
    }

    #[test]
    fn paths_in_tests_are_left_out() {
        let text = "#[cfg(test)]\nmod tests { use crate::a; }\n#[test]\nfn f() { crate::b::c(); }";
        assert!(names("src/x.rs", text).is_empty());
        assert!(names("tests/x.rs", "use crate::a;").is_empty());
    }

    #[test]
    fn lines_of_tests_are_known() {
        let source =
            Source::parse("src/x.rs", "fn f() {}\n#[cfg(test)]\nmod tests {\n}\nfn g() {}");
        let source = source.expect("the fixture is Rust");
        let in_test: Vec<bool> = (1..=5).map(|line| source.in_test(line)).collect();
        assert_eq!(in_test, [false, true, true, true, false]);
    }

    #[test]
    fn syntax_error_is_reported_with_its_line() {
        let error = Source::parse("src/x.rs", "fn f( {").err().expect("it is no Rust");
        assert!(error.starts_with("cannot parse the file"), "{error}");
    }

    #[test]
    fn test_module_in_its_own_file_is_found() {
        let source = Source::parse("src/x.rs", "#[cfg(test)]\nmod cases;\nmod other;");
        let source = source.expect("the fixture is Rust");
        assert_eq!(source.test_modules(), [["", "x", "cases"]]);
        let named = Source::parse("src/x/y.rs", "#[cfg(test)]\n#[path = \"model.rs\"]\nmod m;");
        assert_eq!(named.expect("the fixture is Rust").test_modules(), [["", "x", "model"]]);
    }
}
