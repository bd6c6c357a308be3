//! Writes the sites of the benchmark. Each has many things of one sort.

use std::fs;
use std::path::Path;

/// The keys that follow `graph`, for things in the directory `DIR`. A line `--- PATH` starts
/// another file.
pub(super) type SiteText = fn(Things) -> String;

/// The value that each thing has at first.
pub(super) const OLD_VALUE: &str = "original";
pub(super) const NEW_VALUE: &str = "edited";

/// The input of a site.
#[derive(Clone, Copy)]
pub(super) struct Things {
    pub(super) count: usize,
    /// How many of them have [`NEW_VALUE`].
    pub(super) edited: usize,
}

impl Things {
    pub(super) fn new(count: usize) -> Things {
        Things { count, edited: 0 }
    }
}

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

/// One line for each thing, from its number and its value.
fn each(things: Things, line: impl Fn(usize, &str) -> String) -> String {
    let value = |at| if at < things.edited { NEW_VALUE } else { OLD_VALUE };
    (0..things.count).map(|at| line(at, value(at)) + "\n").collect()
}

fn resources(kind: &str, things: Things, fields: impl Fn(usize, &str) -> String) -> String {
    format!(
        "resources:\n  {kind}:\n{}",
        each(things, |at, value| format!("  - {{{}}}", fields(at, value)))
    )
}

pub(super) fn files(things: Things) -> String {
    resources("file", things, |at, value| format!("name: DIR/f{at}, content: {value}"))
}

pub(super) fn lines(things: Things) -> String {
    resources("line", things, |at, value| {
        format!("name: l{at}, file: DIR/f, content: {value} {at}")
    })
}

/// Each line has a pattern that finds it with any value.
pub(super) fn lines_with_regexp(things: Things) -> String {
    resources("line", things, |at, value| {
        format!("name: l{at}, file: DIR/f, regexp: '^k{at}=', content: k{at}={value}")
    })
}

/// A policy for `cf-agent` with the same result as [`lines`].
pub(super) fn lines_for_cfengine(things: Things, file: &Path) -> String {
    format!(
        "body common control {{ bundlesequence => {{ \"main\" }}; }}\n\
         bundle agent main {{ files: \"{}\" create => \"true\", edit_line => lines; }}\n\
         bundle edit_line lines {{ insert_lines:\n{}}}\n",
        file.display(),
        each(things, |at, value| format!("\"{value} {at}\";"))
    )
}

pub(super) fn settings(things: Things) -> String {
    let fields =
        |at, value: &str| format!("name: s{at}, file: DIR/f.ini, key: k{at}, value: {value}");
    resources("setting", things, fields)
}

pub(super) fn keys(things: Things) -> String {
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten();
    let user = user.map_or_else(|| "root".to_owned(), |user| user.name);
    resources("ssh:authorized_key", things, |at, value| {
        // Letters and digits are valid base64, so each number and each value makes another key.
        let letter = &value[..1];
        let key = format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEC{letter}{at:039} {value}");
        format!("name: k{at}, user: {user}, file: DIR/keys, content: {key}")
    })
}

/// Each output is read by one file.
pub(super) fn outputs(things: Things) -> String {
    let outputs = resources("output", things, |at, value| format!("name: o{at}, value: {value}"));
    let file = |at, _: &str| format!("  - {{name: DIR/f{at}, content: '{{{{ outputs.o{at} }}}}'}}");
    format!("{outputs}  file:\n{}", each(things, file))
}

pub(super) fn roles(things: Things) -> String {
    let role = |at, value: &str| {
        format!(
            "--- roles/r{at}/role.yaml\nparams: {{p{at}: {value}}}\n\
             resources: {{file: [{{name: DIR/f{at}, content: '{{{{ p{at} }}}}'}}]}}"
        )
    };
    format!("roles:\n{}{}", each(things, |at, _| format!("- r{at}")), each(things, role))
}

/// Each variable is read by one file.
pub(super) fn variables(things: Things) -> String {
    let file = |at, _: &str| format!("name: DIR/f{at}, content: '{{{{ vars.v{at} }}}}'");
    let variables = each(things, |at, value| format!("  v{at}: {value}"));
    format!("vars:\n{variables}{}", resources("file", things, file))
}

pub(super) fn exports(things: Things) -> String {
    exports_and_rules(things, 1)
}

/// The number of exports is always the same.
pub(super) fn rules(things: Things) -> String {
    const EXPORTS: usize = 100;
    let edited = if things.edited == things.count { EXPORTS } else { things.edited };
    exports_and_rules(Things { count: EXPORTS, edited }, things.count)
}

/// The host collects its own exports. Only the last rule selects them.
pub(super) fn exports_and_rules(exports: Things, rules: usize) -> String {
    let export = |at, value: &str| format!("name: DIR/f{at}, content: {value}, {EXPORTED}");
    let rule = |at, _: &str| format!("- {{kind: file, within: DIR/, where: {{name: other{at}}}}}");
    let others = each(Things::new(rules - 1), rule);
    format!(
        "{}collect:\n{others}- {{kind: file, within: DIR/}}\n",
        resources("file", exports, export)
    )
}

/// The host gathers its own exports into one file, in groups of ten.
pub(super) fn grouped_exports(things: Things) -> String {
    let export = |at: usize, value: &str| {
        format!("name: v{at}, any: {value}, export: {{labels: {{group: g{}}}}}", at / 10)
    };
    let template = "{% for group, members in exports | groupby('labels.group') %}\
                    [{{ group }}]{% for one in members %} {{ one.fields.any }}{% endfor %}\
                    {% endfor %}";
    let gather = format!("{{kind: file, name: f, path: DIR/f, content: \"{template}\"}}");
    let exports = resources("value", things, export);
    format!("{exports}collect:\n- {{kind: value, gather: {gather}}}\n")
}

const EXPORTED: &str = "hidden: true, export: true";
/// Exports of this size just fit into their records, where they cost the most memory.
pub(super) const EXPORT_BYTES: usize = 64_000;

/// The content is literal, because templates may not produce that much.
pub(super) fn large_exports(n: usize) -> String {
    let name = format!("name: 'DIR/f{{{{ item }}}}', for_each: range({n})");
    let content = "x".repeat(EXPORT_BYTES);
    resources("file", Things::new(1), |_, _| format!("{name}, content: {content}, {EXPORTED}"))
}
