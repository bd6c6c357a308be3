//! Builds tables and pictures for the book from the output of `quorate` commands. A table shows a
//! part of the JSON Schema, or all commands. A picture shows a graph.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::commands;
use super::topology::escape;
use lab::project::AGENT;

/// Fields that every resource has. The book lists them once, in the table named `resource`, and
/// omits them from the table of each kind.
const COMMON: [&str; 6] = ["name", "meta", "hosts", "export", "hidden", "recv"];

/// A table or picture that the book builds from the output of a `quorate` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Made {
    /// A table of the fields of one definition in the JSON Schema. The string is the definition's
    /// name. The special name `resource` selects the fields that all resource kinds share.
    Fields(String),
    /// A picture of a graph. The string is the path of a graph file in the node, or `running` for
    /// the agent's current graph.
    Graph(String),
    /// A table of all commands. The built page also has the help of each one.
    Commands,
}

impl Made {
    /// The command to run in the node.
    pub fn command(&self) -> String {
        match self {
            Made::Fields(_) => format!("{AGENT} schema"),
            Made::Graph(file) if file == "running" => format!("{AGENT} graph --format svg"),
            Made::Graph(file) => format!("{AGENT} graph {file} --format svg"),
            Made::Commands => format!("{AGENT} --help"),
        }
    }

    /// Converts the output of [`Self::command`] to the lines that the book stores for this table or
    /// picture. Fails if the output lacks the expected schema definition or SVG picture.
    pub fn lines(&self, output: Vec<String>) -> Result<Vec<String>, String> {
        match self {
            Made::Fields(part) => fields(part, &output.join("\n")),
            Made::Graph(_) if output.first().is_some_and(|line| line.starts_with("<svg")) => {
                Ok(output)
            }
            Made::Graph(_) => Err(format!("the command printed no SVG: {}", output.join(" "))),
            // The runner goes on from this help to those of the subcommands.
            Made::Commands => Ok(output),
        }
    }

    /// Converts the result of [`Self::lines`] to HTML.
    pub fn html(&self, id: &str, lines: &[String], caption: &str) -> String {
        let (id, caption) = (escape(id), escape(caption));
        match self {
            Made::Fields(_) => {
                let rows: String = lines.iter().map(|line| row(line)).collect();
                format!(
                    "<table class=\"fields\" id=\"{id}\"><thead><tr><th>field</th><th>value</th>\
                     <th>meaning</th></tr></thead><tbody>{rows}</tbody></table>\n\n"
                )
            }
            // Embed the SVG as an `<img>`, because the styles of an inline SVG would apply to the
            // whole page.
            Made::Graph(_) => format!(
                "<figure class=\"graph\" id=\"{id}\"><img alt=\"{caption}\" \
                 src=\"data:image/svg+xml;base64,{}\"><figcaption>{caption}</figcaption></figure>\
                 \n\n",
                STANDARD.encode(lines.join("\n"))
            ),
            Made::Commands => commands::page(&id, lines),
        }
    }
}

fn row(line: &str) -> String {
    let cells: String = line
        .splitn(3, '\t')
        .enumerate()
        .map(|(at, cell)| match at {
            0 => format!("<td><code>{}</code></td>", escape(cell)),
            _ => format!("<td>{}</td>", marked(cell)),
        })
        .collect();
    format!("<tr>{cells}</tr>")
}

/// Formats words between backquotes as code.
pub(super) fn marked(text: &str) -> String {
    let pieces = text.split('`').enumerate();
    pieces
        .map(|(at, piece)| match at % 2 {
            0 => escape(piece),
            _ => format!("<code>{}</code>", escape(piece)),
        })
        .collect()
}

/// The table for a part of the schema, with one line for each field: name, type and meaning,
/// separated by tabs. A field's nested keys are listed after that field, as `FIELD.KEY`.
fn fields(part: &str, schema: &str) -> Result<Vec<String>, String> {
    let schema: Value = serde_json::from_str(schema).map_err(|why| why.to_string())?;
    let definitions = &schema["$defs"];
    let shared = part == "resource";
    let own = |name: &str| COMMON.contains(&name) == shared || !part.starts_with("resource");
    let definition = match shared {
        true => &definitions["resource-noop"],
        false => &definitions[part],
    };
    let mut lines = Vec::new();
    let mut add = |name: &str, field: &Value| {
        let meaning = field["description"].as_str().unwrap_or_default();
        lines.push(format!("{name}\t{}\t{meaning}", form(field, definitions)));
    };
    for (name, field) in maps(definition).into_iter().flatten() {
        if own(name) && field["deprecated"] != Value::Bool(true) {
            add(name, field);
            let keys = maps(field).into_iter().flatten();
            for (key, nested) in keys.filter(|(_, nested)| nested["description"].is_string()) {
                add(&format!("{name}.{key}"), nested);
            }
        }
    }
    if lines.is_empty() {
        return Err(format!("the schema has no fields of `{part}`"));
    }
    Ok(lines)
}

/// The properties of a schema definition and of its `anyOf` alternatives.
fn maps(definition: &Value) -> Vec<&serde_json::Map<String, Value>> {
    let forms = definition["anyOf"].as_array().into_iter().flatten();
    std::iter::once(definition)
        .chain(forms)
        .filter_map(|one| one["properties"].as_object())
        .collect()
}

/// Describes in words what a field accepts, such as `text or list`.
fn form(field: &Value, definitions: &Value) -> String {
    let mut all = forms(field, definitions);
    let mut seen = BTreeSet::new();
    all.retain(|one| seen.insert(one.clone()));
    match all.as_slice() {
        [] => String::new(),
        [only] => only.clone(),
        [most @ .., last] => format!("{} or {last}", most.join(", ")),
    }
}

/// Lists what a field accepts: types such as `text`, and literal values such as `true`. The list
/// may contain duplicates.
fn forms(field: &Value, definitions: &Value) -> Vec<String> {
    if let Some(name) = field["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        return match name {
            "bool" => vec!["true".to_owned(), "false".to_owned()],
            "int" | "rate" => vec!["number".to_owned()],
            "name" | "kind" => vec!["text".to_owned()],
            other => forms(&definitions[other], definitions),
        };
    }
    if let Some(alternatives) = field["anyOf"].as_array() {
        return alternatives.iter().flat_map(|one| forms(one, definitions)).collect();
    }
    if let Some(choices) = field["enum"].as_array() {
        return choices.iter().filter_map(Value::as_str).map(|word| format!("`{word}`")).collect();
    }
    let first = field["type"].as_str().or_else(|| field["type"][0].as_str());
    first.filter(|word| *word != "null").map(|word| kind(word).to_owned()).into_iter().collect()
}

fn kind(word: &str) -> &str {
    match word {
        "array" => "list",
        "object" => "map",
        "string" => "text",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEMA: &str = r##"{"$defs": {
        "resource-noop": {"properties": {
            "name": {"$ref": "#/$defs/name", "description": "the name"},
            "pollint": {"deprecated": true, "description": "does nothing"},
            "comment": {"$ref": "#/$defs/text", "description": "a `remark`"}}},
        "rule": {"properties": {
            "gone": {"enum": ["forget", "freeze", null], "description": "what then"},
            "allow": {"type": ["array", "null"], "description": "consents"}}},
        "text": {"type": ["string", "number"]}, "labels": {"type": ["object", "null"]},
        "nested": {"properties": {
            "hosts": {"$ref": "#/$defs/hosts", "description": "where"},
            "wait": {"description": "how long", "anyOf": [{"type": "null"}, {"enum": ["never"]},
                {"type": "object",
                    "properties": {"max": {"$ref": "#/$defs/int", "description": "at most"}}}]}}},
        "hosts": {"anyOf": [{"type": "string"},
            {"type": "object",
                "properties": {"labels": {"$ref": "#/$defs/labels", "description": "all match"}}}]}
    }}"##;

    fn lines(part: &str) -> Result<Vec<String>, String> {
        Made::Fields(part.to_owned()).lines(SCHEMA.lines().map(str::to_owned).collect())
    }

    #[test]
    fn a_part_of_the_schema_becomes_one_line_for_each_field() {
        assert_eq!(lines("resource-noop"), Ok(vec!["comment\ttext\ta `remark`".to_owned()]));
        assert_eq!(lines("resource"), Ok(vec!["name\ttext\tthe name".to_owned()]));
        let rule = ["allow\tlist\tconsents", "gone\t`forget` or `freeze`\twhat then"];
        assert_eq!(lines("rule"), Ok(rule.map(str::to_owned).to_vec()));
        assert_eq!(lines("hosts"), Ok(vec!["labels\tmap\tall match".to_owned()]));
        assert!(lines("resource-flie").is_err_and(|why| why.contains("`resource-flie`")));
        assert!(Made::Fields("rule".into()).lines(vec!["no JSON".into()]).is_err());
    }

    #[test]
    fn table_lists_all_forms_of_a_field_and_its_nested_keys() {
        let wanted = [
            "hosts\ttext or map\twhere",
            "wait\t`never` or map\thow long",
            "wait.max\tnumber\tat most",
        ];
        assert_eq!(lines("nested"), Ok(wanted.map(str::to_owned).to_vec()));
    }

    #[test]
    fn generated_text_is_escaped_and_graph_must_be_svg() {
        let html = Made::Fields("rule".into()).html("a", &["<x>\ttext\t`<y>` & z".into()], "");
        let row = "<td><code>&lt;x&gt;</code></td><td>text</td><td><code>&lt;y&gt;</code> &amp; z";
        assert!(html.contains(row), "{html}");
        let graph = Made::Graph("site.yaml".into());
        assert_eq!(graph.command(), "quorate graph site.yaml --format svg");
        assert_eq!(Made::Graph("running".into()).command(), "quorate graph --format svg");
        assert!(graph.lines(vec!["error: no".into()]).is_err());
        let html = graph.html("g", &["<svg/>".into()], "\"two\"");
        assert!(html.contains("base64,PHN2Zy8+") && html.contains("&quot;two&quot;"), "{html}");
    }
}
