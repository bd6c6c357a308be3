//! Tests `gather` rules whose templates come near their limits, or exceed them.

use super::*;
use quorate_kinds::kind::str_field;

const NAMES: &str = "{% for e in exports %}{{ e.name }} {% endfor %}";

/// A host that gathers all exports in one file.
struct Monitor {
    site: Try,
    collector: Collector,
    problems: String,
}

impl Monitor {
    fn new(template: &str) -> Self {
        let rule = format!("gather: {{kind: file, name: /list, content: \"{template}\"}}");
        let site = files(Vec::new(), &[&rule]);
        Monitor { site, collector: Collector::default(), problems: String::new() }
    }

    /// A host whose template exceeds a limit with more than three exports, by doubling a text.
    fn with_room_for_three(doublings: usize) -> Self {
        let growth = "{% set x = x ~ x %}".repeat(doublings);
        Monitor::new(&format!(
            "{NAMES}{{% for e in exports %}}{{% set job = e.labels.job %}}{{% endfor %}}\
             {{% if exports | length > 3 %}}{{% set x = 'a' %}}{growth}{{{{ x }}}}{{% endif %}}"
        ))
    }

    fn list(&mut self, exports: &[Arc<Export>]) -> &str {
        let collection = self.site.step(&mut self.collector, 0, exports);
        self.problems = format!("{:?}", collection.held);
        self.site.previous = collection.resources;
        str_field(&self.site.previous[0].fields, "content").unwrap()
    }
}

fn target(host: &str, name: &str, job: usize) -> Arc<Export> {
    Arc::new(export(host, &format!("file[{name}]"), &[("job", &format!("j{job}"))], &[]))
}

/// One export for each word. Its first letter is the host.
fn targets(names: &str) -> Vec<Arc<Export>> {
    names.split(' ').map(|name| target(&name[..1], name, 0)).collect()
}

fn fleet() -> Vec<Arc<Export>> {
    (0..2_000).map(|number| target("a", &format!("t{number:04}"), number % 50)).collect()
}

#[test]
fn nested_loop_lists_2000_targets_in_50_jobs() {
    let mut monitor = Monitor::new(
        "{% for job in exports | map(attribute='labels.job') | unique %}{% for e in exports %}\
         {% if e.labels.job == job %}{{ e.name }} {% endif %}{% endfor %}{% endfor %}",
    );
    assert_eq!(monitor.list(&fleet()[..100]).matches('t').count(), 100);
    assert_eq!(monitor.list(&fleet()).matches('t').count(), 2_000);
}

#[test]
fn result_grows_with_the_number_of_exports() {
    let entry = "x".repeat(1_000);
    let mut monitor = Monitor::new(&format!("{{% for e in exports %}}{entry}{{% endfor %}}"));
    assert_eq!(monitor.list(&fleet()).len(), 2_000_000);
}

#[test]
fn result_grows_with_the_size_of_an_export() {
    let content = "x".repeat(2 << 20);
    let large = export("a", "file[/a]", &[], &[("content", &content)]);
    let copied = files(vec![large.clone()], &["set: {content: '#{{ fields.content }}'}"]).run();
    assert_eq!(names(&copied), ["/a"]);
    assert!(Monitor::new("{{ exports | tojson }}").list(&[Arc::new(large)]).contains(&content));
}

#[test]
fn exceeded_limit_keeps_the_last_complete_list() {
    for (doublings, words) in [(20, "larger than 1 MiB"), (40, "too much time or memory")] {
        let mut monitor = Monitor::with_room_for_three(doublings);
        assert_eq!(monitor.list(&targets("a b")), "a b ");
        assert_eq!(monitor.list(&targets("a b c d")), "a b ");
        assert!(monitor.problems.contains(words), "{}", monitor.problems);
        assert_eq!(monitor.list(&targets("a b d")), "a b d ");
        assert_eq!(monitor.problems, "[]");
    }
}

#[test]
fn exceeded_limit_applies_withdrawals_but_no_renames() {
    let mut monitor = Monitor::with_room_for_three(20);
    monitor.list(&targets("a b c"));
    assert_eq!(monitor.list(&targets("a b2 d e")), "a b ");
}

#[test]
fn limit_behind_a_faulty_export_drops_no_others() {
    let mut monitor = Monitor::with_room_for_three(20);
    monitor.list(&targets("a b"));
    let mut exports = targets("a b c d");
    exports.push(Arc::new(file("e", "without-job", "/e")));
    assert_eq!(monitor.list(&exports), "a b ");
}

#[test]
fn field_that_is_invalid_only_in_sum_blames_no_export() {
    // A mode has room for only a few digits.
    let mode = "01{% for e in exports %}1{% endfor %}";
    let mut monitor = Monitor::new(&format!("{NAMES}\", mode: \"{mode}"));
    assert_eq!(monitor.list(&targets("a")), "a ");
    assert_eq!(monitor.list(&targets("a b c d e f g")), "a ");
}
