//! YAML tags such as `!!str`. Only tags of YAML's core schema are accepted.

use saphyr_parser::{ScalarStyle, Tag};

use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Span};

/// Whether a scalar may be read as null, a boolean or a number, instead of only as a string. By
/// default, this is true for unquoted scalars. A tag such as `!!str` or `!!int` overrides the
/// default.
pub(crate) fn is_plain(
    style: ScalarStyle,
    tag: Option<&Tag>,
    span: Span,
    sink: &mut Findings,
) -> bool {
    let plain = style == ScalarStyle::Plain;
    let Some(tag) = tag else { return plain };
    if is_unspecific(tag) {
        return false;
    }
    match tag.suffix.as_str() {
        "str" if tag.is_yaml_core_schema() => false,
        "null" | "bool" | "int" | "float" if tag.is_yaml_core_schema() => true,
        _ => {
            refuse(tag, span, sink);
            plain
        }
    }
}

/// Reports an error if a value has an unexpected tag. `suffix` is the name of the expected tag in
/// YAML's core schema, such as `map` for `!!map`.
pub(crate) fn expect(tag: Option<&Tag>, suffix: &str, span: Span, sink: &mut Findings) {
    let same = |tag: &Tag| tag.is_yaml_core_schema() && tag.suffix == suffix;
    if let Some(tag) = tag.filter(|tag| !same(tag) && !is_unspecific(tag)) {
        refuse(tag, span, sink);
    }
}

fn refuse(tag: &Tag, span: Span, sink: &mut Findings) {
    let name = if tag.is_yaml_core_schema() {
        format!("!!{}", tag.suffix)
    } else {
        format!("{}{}", tag.handle, tag.suffix)
    };
    let found = Diagnostic::error(span, format!("unsupported tag `{name}`"));
    sink.add(found.with_help(match name.as_str() {
        "!unsafe" => "remove the tag, and put the text between {% raw %} and {% endraw %}",
        "!vault" => "encrypt the value with age, and name its file under `secrets`",
        _ => "remove the tag; the kind defines the type of each field",
    }));
}

fn is_unspecific(tag: &Tag) -> bool {
    (tag.handle.as_str(), tag.suffix.as_str()) == ("", "!")
        || (tag.handle.as_str(), tag.suffix.as_str()) == ("!", "")
}
