//! Compares `language: 3` with Ansible: with its recorded results in `cases.txt`, and in the module
//! `live` with the program `ansible` of ansible-core 2.18.

mod live;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate::ident::HostName;
use quorate_base::facts::Facts;
use quorate_base::spec::Value;
use quorate_site::expand::{Files, Host, Memo, Roles, Source};
use quorate_template::ThisHost;

const SITE: &str = "language: 3
graph: g
vars: vars.yaml
resources: {file: [{name: /out, template: templates/main.j2}]}";

/// Separates a template from its result, which is a text in JSON, or null for an error.
const ARROW: &str = " ⇒ ";

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/ansible").join(name)
}

/// The directory `site`, with this text as its template.
struct Site(String);

impl Files for Site {
    fn read(&self, name: &str) -> Result<Vec<u8>, String> {
        match name {
            "templates/main.j2" => Ok(self.0.clone().into()),
            _ => fs::read(path("site").join(name)).map_err(|why| why.to_string()),
        }
    }

    fn roles(&self) -> Vec<String> {
        Vec::new()
    }

    fn locate(&self, name: &str) -> Result<String, String> {
        Err(format!("{name} is no input"))
    }
}

fn render(template: &str) -> Result<String, String> {
    let reading =
        Source::read("site.yaml", SITE.into(), Arc::new(Site(template.into())), Roles::Used);
    let me = ThisHost::new(HostName::parse("localhost").expect("a name"));
    let host = Host { me: &me, facts: &Facts::default(), private: None };
    let expansion =
        reading.source.map(|it| it.for_host(host, &mut Memo::default())).unwrap_or_default();
    if let Some(error) = reading.findings.iter().chain(&expansion.findings).find(|it| it.is_error())
    {
        return Err(error.message.clone());
    }
    match expansion.program.expect("there is no error").resources[0].fields.get("content") {
        Some(Value::Str(text)) => Ok(text.clone()),
        other => panic!("{template} gives {other:?}"),
    }
}

/// A line of `cases.txt`.
struct Case {
    /// The template, with `¶` for a line feed and `®` for a carriage return.
    written: String,
    result: Option<String>,
}

impl Case {
    fn all() -> Vec<Case> {
        let case = |line: &str| {
            let (written, result) = line.split_once(ARROW).unwrap_or((line, "null"));
            Case { written: written.into(), result: serde_json::from_str(result).expect(line) }
        };
        fs::read_to_string(path("cases.txt")).expect("it is there").lines().map(case).collect()
    }

    fn template(&self) -> String {
        self.written.replace('¶', "\n").replace('®', "\r")
    }
}

#[test]
fn templates_give_the_recorded_results_of_ansible() {
    let differs = |case: &Case| {
        let ours = render(&case.template());
        let report =
            format!("{}\n  Ansible: {:?}\n  quorate:   {ours:?}\n", case.written, case.result);
        (ours.ok() != case.result).then_some(report)
    };
    let wrong: String = Case::all().iter().filter_map(differs).collect();
    assert!(wrong.is_empty(), "{wrong}");
}
