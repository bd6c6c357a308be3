//! Tests how resources find their input files.

use crate::yaml;

/// Parses a graph file with these resources. Returns the resolved input paths, or the mistakes.
fn located(resources: &str) -> Result<Vec<String>, Vec<String>> {
    let text = format!("graph: g\nresources:\n{resources}");
    let (program, found) = yaml::parse(&text);
    let mut program = program.unwrap_or_else(|| panic!("{found:?}"));
    let path_of = |path: &str| match path {
        "missing" => Err("missing does not exist".to_owned()),
        path => Ok(format!("/site/{path}")),
    };
    let found = program.resources.iter_mut().flat_map(|one| one.locate(&path_of));
    let found: Vec<String> =
        found.map(|one| format!("{}: {}", one.span.line, one.message)).collect();
    if !found.is_empty() {
        return Err(found);
    }
    let compiled = quorate_engine::graph::compile(&program, &[]).unwrap();
    let fields = compiled.graph.vertices.into_values().flat_map(|one| one.fields.clone());
    let paths = fields.filter(|(name, _)| name != "path" && name != "recurse");
    Ok(paths.map(|(name, value)| format!("{name}: {value:?}")).collect())
}

#[test]
fn relative_inputs_start_in_the_directory_of_the_file() {
    let files = "  file:\n  - name: /a\n    source: ./files//a\n  - name: /b/\n    \
                 source: tree/\n    recurse: true\n  - name: /c\n    fragments: [/x, y/]\n  \
                 gzip:\n  - name: /g\n    input: files/../g\n";
    let wanted = [
        "source: Str(\"/site/files/a\")",
        "source: Str(\"/site/tree/\")",
        "fragments: List([Str(\"/x\"), Str(\"/site/y/\")])",
        "input: Str(\"/site/g\")",
    ];
    assert_eq!(located(files).unwrap(), wanted);
    let link = "  file:\n  - name: /a\n    source: b\n    symlink: true\n";
    let fields = located(link).unwrap();
    assert!(fields.contains(&"source: Str(\"b\")".to_owned()), "{fields:?}");
}

#[test]
fn template_text_instead_of_a_path_gets_a_hint() {
    let text = "graph: g\nresources:\n  file:\n  - {name: /a, template: 'Hi {{ me.host }}'}\n";
    let mut program = yaml::parse(text).0.unwrap();
    let found = program.resources[0].locate(&|_| Err("it does not exist".to_owned()));
    let wanted = "`template` takes a fixed path; use `{{ }}` only inside that file";
    assert_eq!(found[0].help.as_deref(), Some(wanted));
}

#[test]
fn relative_path_that_leads_nowhere_is_a_mistake() {
    for (resources, wanted) in [
        ("  file:\n  - name: /a\n    source: ../a\n", "is outside the graph file's directory"),
        ("  file:\n  - name: /a\n    source: missing\n", "missing does not exist"),
        ("  exec:\n  - name: a\n    script: missing\n", "missing does not exist"),
        (
            "  file:\n  - name: /a\n    source: a\n    export: true\n",
            "an exported resource cannot have a relative `source`",
        ),
    ] {
        let found = located(resources).unwrap_err();
        assert!(found.len() == 1 && found[0].contains(wanted), "{found:?}");
        assert!(found[0].starts_with("5: "), "{found:?}");
    }
}
