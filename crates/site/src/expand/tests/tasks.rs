//! Tests what roles from Ansible bring along, and which agents can run it.

use super::*;

fn needs_tasks(text: &str) -> bool {
    site(text).needs().abilities.contains(&Ability::Tasks)
}

#[test]
fn only_new_forms_need_the_ability() {
    for (resources, is_new) in [
        ("probe: [{name: p, port: 1, hosts: [other]}]", true),
        ("line: [{name: /f, content: a, regexp: '{{ me.host }}'}]", true),
        ("line: [{name: /f, content: \"a\\nb\"}]", true),
        ("file: [{name: /d/, recurse: true, owner: a}]", true),
        ("file: [{name: /f, mode: u+x}]", true),
        ("file: [{name: /f, content: '{{ ansible_distribution_release }}'}]", true),
        ("file: [{name: /d/, recurse: true, purge: true, mode: '0700'}]", false),
        ("line: [{name: /f, content: \"a\\n\"}]", false),
    ] {
        assert_eq!(
            needs_tasks(&format!("language: 3\nresources: {{{resources}}}")),
            is_new,
            "{resources}"
        );
    }
}
