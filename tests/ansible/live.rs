//! Lets Ansible render templates. `QUORATE_SEED` and `QUORATE_CASES` choose the random ones, and
//! `QUORATE_BLESS=1` records the results of new lines in `cases.txt`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::{env, fs};

use serde_json::json;

use super::{ARROW, Case, path, render};

/// The result of each template, or `None` for an error. Skips the test without Ansible.
fn ansible(templates: &[String]) -> Option<Vec<Option<String>>> {
    let folder = tempfile::tempdir().expect("a folder");
    let command = || {
        let mut command = Command::new("ansible");
        command.current_dir(&folder).env("LC_ALL", "C.UTF-8").env("ANSIBLE_HOME", folder.path());
        command.env("ANSIBLE_REMOTE_TEMP", folder.path());
        command
    };
    if !command()
        .arg("--version")
        .output()
        .is_ok_and(|it| it.stdout.starts_with(b"ansible [core 2.18"))
    {
        support::skip("it needs `pip install 'ansible-core==2.18.*'`");
        return None;
    }
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).expect(name);
    std::os::unix::fs::symlink(path("site/templates"), folder.path().join("templates"))
        .expect("a link");
    templates.iter().enumerate().for_each(|(at, text)| write(&format!("{at}.j2"), text));
    // `errors` lets an undefined name through. Inside a variable, `default` can catch that too.
    let result =
        "{{ lookup('template', at ~ '.j2', errors='ignore', convert_data=false) | to_json }}";
    write("run.json", &json!({"result": result, "cases": templates.len()}).to_string());
    write("one.j2", "{{ result | default('null') }}\n");
    write(
        "all.j2",
        "{% for at in range(cases) %}{{ lookup('template', 'one.j2', template_vars={'at': at}) }}\
                     {% endfor %}",
    );
    let mut run = command();
    run.args([
        "localhost",
        "-m",
        "template",
        "-a",
        "src=all.j2 dest=./out",
        "-e",
        "@run.json",
        "-e",
    ]);
    let output =
        run.arg(format!("@{}", path("site/vars.yaml").display())).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let lines = fs::read_to_string(folder.path().join("out")).expect("the results");
    assert_eq!(lines.lines().count(), templates.len());
    // If a constant is undefined, as in `[][1] or 2`, Ansible returns the template itself.
    let result = |(line, template)| {
        serde_json::from_str::<Option<String>>(line).expect(line).filter(|text| text != template)
    };
    Some(lines.lines().zip(templates).map(result).collect())
}

#[test]
#[ignore = "needs Ansible"]
fn recorded_results_are_those_of_ansible() {
    let cases = Case::all();
    let Some(results) = ansible(&Vec::from_iter(cases.iter().map(Case::template))) else { return };
    let line = |(case, result): (&Case, _)| format!("{}{ARROW}{}\n", case.written, json!(result));
    if env::var_os("QUORATE_BLESS").is_some() {
        fs::write(path("cases.txt"), cases.iter().zip(&results).map(line).collect::<String>())
            .unwrap();
    }
    for (case, result) in Case::all().iter().zip(results) {
        assert_eq!(case.result, result, "{}", case.written);
    }
}

/// Makes expressions from `grammar.txt`.
struct Generator {
    forms: BTreeMap<char, Vec<&'static str>>,
    state: u64,
}

impl Generator {
    fn new(seed: u64) -> Self {
        let mut forms = BTreeMap::<_, Vec<_>>::new();
        for (symbol, line) in
            include_str!("grammar.txt").lines().filter_map(|it| it.split_once(" → "))
        {
            forms.entry(symbol.parse().expect(symbol)).or_default().extend(line.split(" ¦ "));
        }
        Generator { forms, state: seed }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.state >> 33) as usize % limit
    }

    fn grow(&mut self, symbol: char, depth: usize) -> String {
        let leaf = symbol.to_ascii_lowercase();
        let symbol = match self.below(25) {
            _ if leaf == symbol => symbol,
            0 => 'a',
            choice if depth == 0 || choice < 5 => leaf,
            _ => symbol,
        };
        let choice = self.below(self.forms[&symbol].len());
        let mut parts = self.forms[&symbol][choice].split('§');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            text += &self.grow(char::from(part.as_bytes()[0]), depth.saturating_sub(1));
            text += &part[1..];
        }
        if symbol.is_uppercase() { format!("({text})") } else { text }
    }
}

#[test]
#[ignore = "needs Ansible"]
fn random_expressions_agree_with_ansible() {
    let setting = |name, default| env::var(name).map_or(default, |it| it.parse().expect(name));
    let mut generator = Generator::new(setting("QUORATE_SEED", 1 + dice::seed_offset()));
    let mut templates = BTreeSet::new();
    while (templates.len() as u64) < setting("QUORATE_CASES", 10_000) {
        templates.insert(format!("={{{{ {} }}}}", generator.grow('A', 2 + templates.len() % 3)));
    }
    let templates = Vec::from_iter(templates);
    let Some(results) = ansible(&templates) else { return };
    let mut refused = 0;
    let mut differing = 0;
    let mut accepted = 0;
    for (template, theirs) in templates.iter().zip(&results) {
        let ours = render(template);
        let (verdict, count) = match (&ours, theirs) {
            _ if ours.as_ref().ok() == theirs.as_ref() => continue,
            (Err(_), _) => ("refused", &mut refused),
            (Ok(_), None) => ("accepted", &mut accepted),
            (Ok(_), Some(_)) => ("differs", &mut differing),
        };
        *count += 1;
        println!("{verdict}: {template} gives {ours:?}, and in Ansible {theirs:?}");
    }
    let rendered = results.iter().flatten().count();
    println!("Ansible renders {rendered}: {differing} differ, {refused} refused");
    println!("Ansible rejects {}: {accepted} accepted", templates.len() - rendered);
    assert!(rendered > templates.len() / 2);
    assert_eq!(differing, 0);
    assert!(refused <= rendered / 20);
    assert!(accepted <= templates.len() / 100);
}
