//! Compiles arbitrary text as a template and as a condition. Invalid text must be rejected with a
//! reason. Evaluation must stay within its limits, and a value inserted into a path must not add
//! path segments.
//!
//! A line `%%` splits the fuzzer's input in two. The first part is the template. The second part is
//! used as the text that another host exports, and as each file that a site's template includes.

#![no_main]

use std::collections::BTreeMap;
use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use quorate::ident::HostName;
use quorate_base::facts::Facts;
use quorate_base::spec::{Fields, Value};
use quorate_site::expand::{Files, Host, Memo, Roles, Source};
use quorate_template::{Expression, Scope, Subject, Template, ThisHost, Vars};

fuzz_target!(|text: &str| {
    let (source, theirs) = text.split_once("\n%%\n").unwrap_or((text, "a/b"));
    let host = HostName::parse("web1").expect("it is a name");
    let labels = BTreeMap::from([("role".to_owned(), theirs.to_owned())]);
    let fields = Fields::from([
        ("content", Value::Str(theirs.to_owned())),
        ("recurse", Value::Bool(true)),
        ("size", Value::Int(7)),
        ("list", Value::List(vec![Value::Str(theirs.to_owned()), Value::Int(-1)])),
    ]);
    let subject = Subject {
        name: theirs,
        kind: "file",
        host: &host,
        channel: "default",
        labels: &labels,
        host_labels: &labels,
        fields: &fields,
    };
    let me = ThisHost::new(host.clone());
    let vars = Vars::of_export(&subject, &me);
    if let Ok(expression) = Expression::new(source, Scope::Export) {
        assert_eq!(expression.truth(&vars), expression.truth(&vars));
    }
    if let Ok(template) = Template::new(source, Scope::Export) {
        bounded(&template, &vars);
        if let (Ok(path), true) = (template.path(&vars), template.is_literal()) {
            assert!(path == source || source.contains("{#") || source.contains("{%"));
        }
    }
    if let Ok(template) = Template::new(source, Scope::Gather) {
        bounded(&template, &Vars::of_lists(&[subject; 3], Vec::new(), &me));
    }
    let path = Template::new("/srv/{{ name }}/x", Scope::Export).expect("it is one");
    if let Ok(path) = path.path(&vars) {
        assert_eq!(path.split('/').count(), 4, "{path:?}");
    }
    for language in [2, 3] {
        let files = Arc::new(Texts([source, theirs].map(str::to_owned)));
        let site = format!("language: {language}\n{SITE}");
        let reading = Source::read("site.yaml", site, files, Roles::Used);
        reading.sources.render(&reading.findings, false);
        let Some(site) = reading.source else { continue };
        let host = Host { me: &me, facts: &Facts::default(), private: None };
        let [first, second] = [(); 2].map(|()| site.for_host(host, &mut Memo::default()));
        reading.sources.render(&first.findings, false);
        assert_eq!((first.program, first.findings), (second.program, second.findings));
    }
});

const SITE: &str = "graph: g
vars: {t: 'a é', n: 1.5, l: [1, no, ~], m: {b: [x], 1: {}}}
resources: {file: [{name: /f, template: main}]}";

/// The template of a site, and the text of every other file.
struct Texts([String; 2]);

impl Files for Texts {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        Ok(self.0[usize::from(path != "main")].clone().into())
    }

    fn roles(&self) -> Vec<String> {
        Vec::new()
    }

    fn locate(&self, path: &str) -> Result<String, String> {
        Ok(path.to_owned())
    }
}

/// Checks that two evaluations give the same value, and that the value is within the limits.
fn bounded(template: &Template, vars: &Vars<'_>) {
    assert_eq!(template.findings(Scope::Gather), template.findings(Scope::Gather));
    let value = template.value(vars);
    assert_eq!(template.value(vars), value);
    if let Ok(value) = &value {
        assert!(bytes(value) <= 1 << 20);
    }
    if let Ok(text) = template.text(vars) {
        assert!(text.len() <= 1 << 20);
    }
}

/// The total size of all strings in a value, in bytes.
fn bytes(value: &Value) -> usize {
    match value {
        Value::Str(text) => text.len(),
        Value::List(items) => items.iter().map(bytes).sum(),
        Value::Map(map) => map.iter().map(|(name, value)| name.len() + bytes(value)).sum(),
        Value::Bool(_) | Value::Int(_) => 0,
    }
}
