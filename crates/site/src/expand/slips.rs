//! Finds valid texts of a site that mean something else than they seem to.

use super::declaration::TemplatedBody;
use super::reader::{Reader, find};
use crate::yaml::traps;
use crate::yaml::tree::node::{Data, Entry, Node};
use quorate_base::diag::{Diagnostic, Span};
use quorate_machine::path::clean;
use quorate_template::is_template;

impl Reader<'_> {
    fn mistake(&mut self, span: Span, message: &str, help: &str) {
        self.sink.add(Diagnostic::mistake(span, message).with_help(help));
    }

    /// Checks a list of hosts for the habits of other tools.
    pub(super) fn check_host_names(&mut self, list: &Node, key: &str) {
        // A single `all` is an error already.
        if list.text() == Some("all") {
            return;
        }
        for item in list.items().unwrap_or_default() {
            let Some(name) = item.text() else { continue };
            if let Some(group) = self.groups.get(name) {
                // A group can have the name of one of its hosts.
                if !group.patterns.iter().any(|pattern| pattern == name) {
                    let help = match key {
                        "groups" => "a group cannot contain a group; repeat its hosts".to_owned(),
                        _ => format!(
                            "to select the group, write `{key}: {{groups: {name}}}`; for the \
                             host, write \"{{{name}}}\""
                        ),
                    };
                    self.mistake(
                        item.span,
                        &format!("`{name}` means a host here, not the group"),
                        &help,
                    );
                }
            } else if name == "all" {
                self.mistake(
                    item.span,
                    "`all` means a host with this name",
                    "for all hosts, write \"*\"; for that host, write \"{all}\"",
                );
            } else if name.starts_with('!') {
                let help = "to leave out a host, write `if: me.host != 'NAME'`";
                self.mistake(item.span, "a name that starts with `!` matches no host", help);
            } else if name.contains('[') && name.contains(':') {
                let help = "write a pattern such as \"web0[1-9]\", or list the hosts";
                self.mistake(
                    item.span,
                    "the brackets match one character, not a range of numbers",
                    help,
                );
            }
        }
    }

    /// Checks how a `file` resource gives its content.
    pub(super) fn check_content(&mut self, entries: &[Entry]) {
        if let Some(content) = entries.iter().find(|entry| &*entry.key.text == "content") {
            self.check_written_content(content);
        }
        if let Some(template) = find(entries, "template")
            && template.text().is_some_and(|path| path.ends_with(".erb") || path.ends_with(".epp"))
        {
            let help =
                "write `{{ NAME }}` in place of `<%= @NAME %>`, and end the file's name in .j2";
            self.mistake(template.span, "a template is Jinja, so `<% … %>` stays as it is", help);
        }
        if self.checks_copied_files
            && let Some(source) =
                find(entries, "source").filter(|_| find(entries, "symlink").is_none())
            && let Some(name) = source.text().and_then(|path| self.variable_in_file(path))
        {
            let message = format!("`source` copies this file as it is, although it reads `{name}`");
            self.mistake(source.span, &message, traps::USE_TEMPLATE);
        }
    }

    fn check_written_content(&mut self, Entry { key, value }: &Entry) {
        let Data::Scalar { text, plain } = &value.data else { return };
        let (_, file, place) = self.sources.locate(value.span);
        let written = file.get(place.start..place.end).unwrap_or_default();

        if *plain && text.is_empty() {
            let help = "put a string that starts with `#` in quotes; for an empty file, write \"\"";
            self.mistake(key.span, "`content` has no value, so it has no effect", help);
        } else if *plain && written.trim().contains('\n') {
            self.mistake(
                key.span,
                "YAML joins these lines into one",
                "to keep the lines, write `content: |`; to join them, write `content: >-`",
            );
        } else if text.ends_with("\\n") && !written.starts_with('"') && !text.contains('\n') {
            let help = "for a line break, put the text in double quotes; there, `\\\\n` keeps both";
            self.mistake(value.span, "`\\n` stays a backslash and a letter here", help);
        }
    }

    /// The first name of this site that stands after `{{` in an input file.
    fn variable_in_file(&self, path: &str) -> Option<String> {
        let path = clean(path);
        if path.starts_with(['/', '.']) || is_template(&path) || traps::has_template_suffix(&path) {
            return None;
        }
        let read = |place| self.files.read(&format!("{}{place}{path}", self.frame.folder));
        let text = String::from_utf8(read("").or_else(|_| read("files/")).ok()?).ok()?;

        let is_known = |name: &&str| {
            matches!(*name, "me" | "vars" | "params" | "inventory_hostname")
                || self.variables.contains(*name)
                || self
                    .frame
                    .params
                    .as_ref()
                    .is_some_and(|all| *name != "name" && all.contains(*name))
        };
        let tags = text.split("{{").skip(1).map(str::trim_start);
        let mut names =
            tags.filter_map(|tag| tag.split(|c: char| !c.is_alphanumeric() && c != '_').next());
        names.find(is_known).map(str::to_owned)
    }

    /// Checks that the items of a loop make a difference.
    pub(super) fn check_loop(&mut self, templated: &TemplatedBody) {
        let Some(list) = &templated.for_each else { return };
        if !templated.forms().flat_map(|form| form.reads()).any(|read| read.root == "item") {
            let found = Diagnostic::warning(list.span, "nothing reads the items of `for_each`");
            self.sink.add(found.with_help("use \"{{ item }}\" in `name`"));
        }
    }

    /// Finds a comparison such as `me.facts.os == 'Debian'`.
    pub(super) fn check_os_name(&mut self, template: &str, span: Span) {
        for rest in template.split("me.facts.os").skip(1) {
            let compared = rest.trim_start().strip_prefix(['=', '!']).unwrap_or_default();
            let quoted = compared.trim_start_matches(['=', ' ']).strip_prefix(['\'', '"']);
            if quoted.is_some_and(|name| name.starts_with(char::is_uppercase)) {
                let help = "write the `ID` from /etc/os-release, such as 'debian' or 'rhel'";
                return self.mistake(span, "`me.facts.os` is always in lower case", help);
            }
        }
    }
}
