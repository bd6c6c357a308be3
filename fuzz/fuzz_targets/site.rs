//! Reads any text as a site, and expands it for several hosts. Lines of `====`
//! separate the files: `site.yaml`, the roles `a` and `b`, a template, and `data.yaml`. A text
//! that starts with `#` is a role in mcl instead, and the file that each of its imports gets.
//!
//! Checks that all findings can be printed, that a memo does not change a preview, and that no
//! message contains a secret.

#![no_main]

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use quorate::diag::{Diagnostic, Sources};
use quorate::graph::compile;
use quorate::ident::HostName;
use quorate_base::facts::Facts;
use quorate_site::expand::{Expansion, Files, Host, Memo, Private, Roles, Source};
use quorate_template::ThisHost;
use serde_json::json;

/// Messages must not contain this word, which is in each secret.
const MARK: &str = "zq7hidden";

/// The site around a role in mcl.
const AROUND_MCL: &str = "language: 3
graph: g
vars: {a: {port: 1, names: [x]}, b: 2, pw: }
overrides: [{hosts: [web1], secrets: {pw: pw.age}}]
resources: {output: [{name: key, file: /key}]}
roles: [{role: m, after: 'output[key]'}]";

/// The parts of the input.
struct Parts(Vec<String>);

impl Files for Parts {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        let at = match path {
            "site.yaml" => 0,
            "roles/a/role.yaml" | "roles/m/role.mcl" => 1,
            "roles/b/role.yaml" => 2,
            _ if path.ends_with(".mcl") && !path.ends_with("role.mcl") => 2,
            _ if path.ends_with("template") => 3,
            _ if path.ends_with("data.yaml") => 4,
            _ if path.ends_with(".age") => return Ok(b"age-encryption.org/v1\n".to_vec()),
            _ => usize::MAX,
        };
        self.0.get(at).map(|text| text.clone().into_bytes()).ok_or(format!("{path} is missing"))
    }

    fn roles(&self) -> Vec<String> {
        let names: &[&str] = if self.0[0] == AROUND_MCL { &["m"] } else { &["a", "b"] };
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn locate(&self, path: &str) -> Result<String, String> {
        self.read(path).map(|_| format!("/site/{path}"))
    }
}

fuzz_target!(|text: &str| {
    // The fuzzer learns the mark from comparisons, and a message may quote the input.
    if text.contains(MARK) {
        return;
    }
    let mut parts = Vec::from_iter(text.starts_with('#').then(|| AROUND_MCL.to_owned()));
    parts.extend(text.split("\n====\n").map(|part| format!("{part}\n")));
    let reading = Source::read("site.yaml", parts[0].clone(), Arc::new(Parts(parts)), Roles::All);
    print(&reading.sources, &reading.findings);
    let has_errors = reading.findings.iter().any(Diagnostic::is_error);
    assert_eq!(reading.source.is_none(), has_errors, "{:?}", reading.findings);
    let Some(source) = reading.source else { return };

    let known = json!({"ip": "192.0.2.7", "addresses": {"eth0": "192.0.2.7"}, "cpus": 4,
        "os": "debian", "os_version": "12", "os_like": ["linux"]});
    let (mut shared, mut own) = (Memo::default(), Memo::default());
    for (name, env, facts) in [("web1", Some("prod"), known), ("db1", None, json!({}))] {
        let mut me = ThisHost::new(HostName::parse(name).expect("the name is valid"));
        me.labels.extend(env.map(|env| ("env".to_owned(), env.to_owned())));
        let host = Host { me: &me, facts: &Facts::from_json(&facts), private: None };
        let preview = expand(&source, host, &mut shared);
        let fresh = source.for_host(host, &mut Memo::default());
        assert_eq!((&preview.program, &preview.findings), (&fresh.program, &fresh.findings));
        explain(&source, host, &preview);
        run(&source, host, &preview, &mut own);
    }
});

fn print(sources: &Sources, findings: &[Diagnostic]) {
    let shown = sources.render(findings, false);
    assert_eq!(shown.is_empty(), findings.is_empty(), "{shown}");
    assert!(!shown.contains('\u{1b}'), "control characters in the output: {shown}");
    assert!(!shown.contains("error: the check has missed"), "unsound types: {shown}");
    assert!(!shown.contains(MARK), "a secret in the output: {shown}");
}

/// Expands the site, and compiles the program.
fn expand(source: &Source, host: Host<'_>, memo: &mut Memo) -> Expansion {
    let expansion = source.for_host(host, memo);
    print(source.sources(), &expansion.findings);
    assert!(
        !expansion.fallback_errors.concat().contains(MARK),
        "a secret in {:?}",
        expansion.fallback_errors
    );
    match &expansion.program {
        Some(program) => print(source.sources(), &compile(program, &[]).err().unwrap_or_default()),
        None => assert!(expansion.findings.iter().any(Diagnostic::is_error), "no reason"),
    }
    expansion
}

fn explain(source: &Source, host: Host<'_>, preview: &Expansion) {
    let resources = preview.program.iter().flat_map(|program| &program.resources);
    let declared = resources.take(2).map(|resource| resource.id.to_string());
    let others = ["vars.a", "vars.b", "role:a", "role:b/x", "rule:r", "file[/a]"].map(String::from);
    for subject in declared.chain(others).map(Some).chain([None]) {
        match source.explain(host, subject.as_deref()) {
            Ok(story) => drop(serde_json::to_string(&story).expect("a story is JSON")),
            Err(found) => print(source.sources(), &[found]),
        }
    }
}

/// Expands as an agent does: first without secrets and outputs, then with them, and then after it
/// has lost them again.
fn run(source: &Source, host: Host<'_>, preview: &Expansion, memo: &mut Memo) {
    let mut private = Private::default();
    for secret in source.secrets_of(host) {
        private.secrets.insert(secret.path.clone(), Ok(format!("{MARK}: {{{{ 1 }}}}\n")));
    }
    let resources = preview.program.iter().flat_map(|program| &program.resources);
    for output in resources.filter(|resource| resource.id.kind() == "output") {
        private.outputs.insert(output.id.clone(), "{% é".to_owned());
    }
    for private in [&Private::default(), &private, &Private::default()] {
        expand(source, Host { private: Some(private), ..host }, memo);
    }
}
