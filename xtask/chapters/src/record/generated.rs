//! Turns the output of `quorate` into the recorded lines of a table or of a graph.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::document::Made;

/// Fields that every resource has. The book lists them once, in the table named `resource`, and
/// omits them from the table of each kind.
const COMMON: [&str; 6] = ["name", "meta", "hosts", "export", "hidden", "recv"];

/// Converts the output of [`Made::command`] to the lines that the book stores for this table or
/// picture. Fails if the output lacks the expected schema definition or SVG picture.
pub(crate) fn lines(made: &Made, output: Vec<String>) -> Result<Vec<String>, String> {
    match made {
        Made::Fields(part) => fields(part, &output.join("\n")),
        Made::Graph(_) if output.first().is_some_and(|line| line.starts_with("<svg")) => Ok(output),
        Made::Graph(_) => Err(format!("the command printed no SVG: {}", output.join(" "))),
        // The runner goes on from this help to those of the subcommands.
        Made::Commands => Ok(output),
    }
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

/// Describes in words what a field accepts, such as `string or list`.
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

/// Lists what a field accepts: types such as `string`, and literal values such as `true`. The list
/// may contain duplicates.
fn forms(field: &Value, definitions: &Value) -> Vec<String> {
    if let Some(name) = field["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        return match name {
            "bool" => vec!["true".to_owned(), "false".to_owned()],
            "int" | "rate" => vec!["number".to_owned()],
            "name" | "kind" => vec!["string".to_owned()],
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
        super::lines(&Made::Fields(part.to_owned()), SCHEMA.lines().map(str::to_owned).collect())
    }

    #[test]
    fn a_part_of_the_schema_becomes_one_line_for_each_field() {
        assert_eq!(lines("resource-noop"), Ok(vec!["comment\tstring\ta `remark`".to_owned()]));
        assert_eq!(lines("resource"), Ok(vec!["name\tstring\tthe name".to_owned()]));
        let rule = ["allow\tlist\tconsents", "gone\t`forget` or `freeze`\twhat then"];
        assert_eq!(lines("rule"), Ok(rule.map(str::to_owned).to_vec()));
        assert_eq!(lines("hosts"), Ok(vec!["labels\tmap\tall match".to_owned()]));
        assert!(lines("resource-flie").is_err_and(|why| why.contains("`resource-flie`")));
        assert!(super::lines(&Made::Fields("rule".into()), vec!["no JSON".into()]).is_err());
    }

    #[test]
    fn table_lists_all_forms_of_a_field_and_its_nested_keys() {
        let wanted = [
            "hosts\tstring or map\twhere",
            "wait\t`never` or map\thow long",
            "wait.max\tnumber\tat most",
        ];
        assert_eq!(lines("nested"), Ok(wanted.map(str::to_owned).to_vec()));
    }
}
