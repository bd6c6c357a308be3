//! Writes the sites of the benchmark. Each has `n` of one thing.

use std::fs;
use std::path::Path;

/// The keys that follow `graph`, for `n` things in the directory `DIR`. A line `--- PATH` starts
/// another file. The benchmark edits the text [`EDITED`], which each site has once.
pub(super) type SiteText = fn(n: usize) -> String;

pub(super) const EDITED: &str = "edited";

/// Writes a site into `folder/site`, and creates the directory for its resources.
pub(super) fn write(folder: &Path, text: &str) -> anyhow::Result<()> {
    let target = folder.join("target");
    fs::create_dir_all(&target)?;
    let text = format!("site.yaml\nlanguage: 3\ngraph: growth\ngone: remove\n{text}");
    for file in text.replace("DIR", &target.display().to_string()).split("\n--- ") {
        let (name, content) = file.split_once('\n').unwrap_or((file, ""));
        let path = folder.join("site").join(name);
        fs::create_dir_all(path.parent().unwrap_or(folder))?;
        fs::write(path, content)?;
    }
    Ok(())
}

/// `n` lines, each from its number and from a value.
fn each(n: usize, line: impl Fn(usize, &str) -> String) -> String {
    (0..n).map(|at| line(at, if at == n / 2 { EDITED } else { "value" }) + "\n").collect()
}

fn resources(kind: &str, n: usize, fields: impl Fn(usize, &str) -> String) -> String {
    format!(
        "resources:\n  {kind}:\n{}",
        each(n, |at, value| format!("  - {{{}}}", fields(at, value)))
    )
}

pub(super) fn files(n: usize) -> String {
    resources("file", n, |at, value| format!("name: DIR/f{at}, content: {value}"))
}

pub(super) fn lines(n: usize) -> String {
    resources("line", n, |at, value| format!("name: l{at}, file: DIR/f, content: {value} {at}"))
}

/// A policy for `cf-agent` with the same result as [`lines`].
pub(super) fn lines_for_cfengine(n: usize, file: &Path) -> String {
    format!(
        "body common control {{ bundlesequence => {{ \"main\" }}; }}\n\
         bundle agent main {{ files: \"{}\" create => \"true\", edit_line => lines; }}\n\
         bundle edit_line lines {{ insert_lines:\n{}}}\n",
        file.display(),
        each(n, |at, value| format!("\"{value} {at}\";"))
    )
}

pub(super) fn settings(n: usize) -> String {
    let fields =
        |at, value: &str| format!("name: s{at}, file: DIR/f.ini, key: k{at}, value: {value}");
    resources("setting", n, fields)
}

pub(super) fn keys(n: usize) -> String {
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten();
    let user = user.map_or_else(|| "root".to_owned(), |user| user.name);
    resources("ssh:authorized_key", n, |at, value| {
        // Digits are valid base64, so each number makes another key.
        let key = format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEC{at:040} {value}");
        format!("name: k{at}, user: {user}, file: DIR/keys, content: {key}")
    })
}

/// Each output is read by one file.
pub(super) fn outputs(n: usize) -> String {
    let outputs = resources("output", n, |at, value| format!("name: o{at}, value: {value}"));
    let file = |at, _: &str| format!("  - {{name: DIR/f{at}, content: '{{{{ outputs.o{at} }}}}'}}");
    format!("{outputs}  file:\n{}", each(n, file))
}

pub(super) fn roles(n: usize) -> String {
    let role = |at, value: &str| {
        format!(
            "--- roles/r{at}/role.yaml\nparams: {{p{at}: {value}}}\n\
             resources: {{file: [{{name: DIR/f{at}, content: '{{{{ p{at} }}}}'}}]}}"
        )
    };
    format!("roles:\n{}{}", each(n, |at, _| format!("- r{at}")), each(n, role))
}

/// Each variable is read by one file.
pub(super) fn variables(n: usize) -> String {
    let file = |at, _: &str| format!("name: DIR/f{at}, content: '{{{{ vars.v{at} }}}}'");
    let variables = each(n, |at, value| format!("  v{at}: {value}"));
    format!("vars:\n{variables}{}", resources("file", n, file))
}

pub(super) fn exports(n: usize) -> String {
    exports_and_rules(n, 1)
}

pub(super) fn rules(n: usize) -> String {
    exports_and_rules(100, n)
}

/// The host collects its own exports. Only the last rule selects them.
pub(super) fn exports_and_rules(exports: usize, rules: usize) -> String {
    let export = |at, value: &str| format!("name: DIR/f{at}, content: {value}, {EXPORTED}");
    let rule = |at, _: &str| format!("- {{kind: file, within: DIR/, where: {{name: other{at}}}}}");
    let others = each(rules - 1, rule);
    format!(
        "{}collect:\n{others}- {{kind: file, within: DIR/}}\n",
        resources("file", exports, export)
    )
}

const EXPORTED: &str = "hidden: true, export: true";
/// Exports of this size just fit into their records, where they cost the most memory.
pub(super) const EXPORT_BYTES: usize = 64_000;

/// The content is literal, because templates may not produce that much.
pub(super) fn large_exports(n: usize) -> String {
    let name = format!("name: 'DIR/f{{{{ item }}}}', for_each: range({n})");
    let content = "x".repeat(EXPORT_BYTES);
    resources("file", 1, |_, _| format!("{name}, content: {content}, {EXPORTED}"))
}
