//! Fills in a template for one host. Collect rules and exports use the same template language.

use std::collections::BTreeMap;

use quorate_base::ident::HostName;
use quorate_template::matching::{AtLine, CompileError, Finding, Scope, Template, ThisHost, Vars};

/// The maximum size of a template, in bytes. [`Template::new`] has the same limit.
pub const TEXT_BYTES_MAX: usize = 64 << 10;

/// The agent remembers only a few warnings of a resource, and would log further ones at each run.
const WARNINGS_MAX: usize = 5;

/// Renders the template for this host. `labels` is `None` until the host's labels are known.
pub fn fill(
    text: &[u8],
    host: &HostName,
    labels: Option<&BTreeMap<String, String>>,
) -> Result<String, String> {
    fill_and_warn(text, host, labels, drop)
}

/// Like [`fill`]. Passes the first warnings to `warn`.
pub(super) fn fill_and_warn(
    text: &[u8],
    host: &HostName,
    labels: Option<&BTreeMap<String, String>>,
    warn: impl Fn(AtLine<String>),
) -> Result<String, String> {
    if labels.is_none() && decode(text)?.contains("labels") {
        return Err("the labels of this host are not known yet".to_owned());
    }
    let me =
        ThisHost { labels: labels.cloned().unwrap_or_default(), ..ThisHost::new(host.clone()) };
    let template = compile(text)?;
    let rendered = template.render(&Vars::of_host(&me));
    let warnings = template.parser_warnings().iter().cloned().chain(rendered.surprises);
    warnings.take(WARNINGS_MAX).for_each(|it| warn(AtLine { line: it.line, error: it.message }));
    rendered.text.map_err(|why| why.to_string())
}

/// Identifies the branches of the template that this host takes.
pub fn branches(text: &[u8], me: &ThisHost) -> Vec<String> {
    compile(text).map(|template| template.branches(&Vars::of_host(me))).unwrap_or_default()
}

/// The mistakes in a template file. Each text ends with its line, if it has one.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Review {
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
}

/// Checks a template file.
///
/// For a known `host`, the only error is one that keeps this host from rendering the template.
/// Without a host, every part that can only fail is an error.
pub fn review(text: &[u8], host: Option<&ThisHost>) -> Review {
    let template = match compile(text) {
        Ok(template) => template,
        Err(why) => return Review { errors: vec![why], warnings: Vec::new() },
    };
    let nobody = HostName::parse("host").map(ThisHost::new).ok();
    let me = host.or(nobody.as_ref().filter(|_| !template.reads_me()));
    let rendered = me.map(|me| template.render(&Vars::of_host(me)));
    let (failure, surprises) =
        rendered.map(|rendered| (rendered.text.err(), rendered.surprises)).unwrap_or_default();
    let mut review = Review::default();
    let mut is_explained = false;
    for Finding { line, message, always_fails, .. } in
        template.findings(Scope::Host).into_iter().chain(surprises)
    {
        let is_cause = always_fails && failure.as_ref().is_some_and(|found| found.line == line);
        is_explained |= is_cause;
        let is_error = is_cause || (always_fails && host.is_none());
        let list = if is_error { &mut review.errors } else { &mut review.warnings };
        list.push(AtLine { line, error: message }.to_string());
    }
    review.errors.extend(failure.filter(|_| !is_explained).map(|found| found.to_string()));
    review
}

fn decode(text: &[u8]) -> Result<&str, String> {
    if text.len() > TEXT_BYTES_MAX {
        let most = TEXT_BYTES_MAX >> 10;
        return Err(format!(
            "it has more than {most} KiB; shorten it, or use `source` for plain text"
        ));
    }
    std::str::from_utf8(text).map_err(|found| {
        let line = text[..found.valid_up_to()].split(|byte| *byte == b'\n').count();
        AtLine { line, error: "it is not UTF-8 text; save it as UTF-8, or use `source`" }
            .to_string()
    })
}

fn compile(text: &[u8]) -> Result<Template, String> {
    let text = decode(text)?;
    Template::with_lines(text, Scope::Host).map_err(|AtLine { line, error }| {
        let is_shell =
            text.lines().nth(line.saturating_sub(1)).is_some_and(|it| it.contains("${#"));
        let help = match error {
            CompileError::UnknownVariable(_) => "; use `me.host` or `me.labels`",
            _ if is_shell => "; `{#` starts a comment, so write it as `{{ '{#' }}`",
            CompileError::Syntax(_) | CompileError::Other(_) => "",
        };
        AtLine { line, error: format!("{error}{help}") }.to_string()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(text: &str, labels: Option<&[(&str, &str)]>) -> Result<String, String> {
        let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let labels = labels.map(|all| all.iter().map(own).collect());
        fill(text.as_bytes(), &HostName::parse("h1").unwrap(), labels.as_ref())
    }

    #[test]
    fn template_contains_the_name_and_labels_of_its_host() {
        let text = "{{ me.host }}\n{% if me.labels.role == \"web\" %}80\n{% endif %}";
        assert_eq!(filled(text, Some(&[("role", "web")])).unwrap(), "h1\n80\n");
        assert_eq!(filled("{{ me.host }}\n", None).unwrap(), "h1\n", "it needs no labels");
    }

    #[test]
    fn template_without_a_result_names_the_reason() {
        let unknown = filled("{{ me.labels.role }}", None).unwrap_err();
        assert!(unknown.contains("not known yet"), "{unknown}");
        let undefined = filled("{{ me.labels.role }}", Some(&[])).unwrap_err();
        assert!(undefined.contains("me.labels.role is undefined"), "{undefined}");
        for text in ["a\nb\n{{ me. }}\n", "a\nb\n{{ me.host }\n"] {
            let invalid = filled(text, None).unwrap_err();
            assert!(invalid.ends_with("(template line 3)"), "{invalid}");
        }
        let misnamed = filled("{{ hostname }}", None).unwrap_err();
        let wanted = "unknown variable hostname; use `me.host` or `me.labels` (template line 1)";
        assert_eq!(misnamed, wanted);
        let long = filled(&"x".repeat(TEXT_BYTES_MAX + 1), None).unwrap_err();
        assert!(long.contains("64 KiB"), "{long}");
    }

    #[test]
    fn every_error_names_its_line() {
        for wrong in [
            "{{ me.host | nosuch }}",
            "{{ nosuch }}",
            "{{ me.labels.nosuch }}",
            "{{ me.host * me.host }}",
            "{{ me.nosuch() }}",
            "count=${#disks[@]}",
            "{{ 'unclosed }}",
            "{% if me.host %}",
            "{% for a in [1] %}{{ a // 0 }}{% endfor %}",
            "{% if false %}{% elif me.nosuch %}{% endif %}",
            "{% include 'other' %}",
            "{% with a = 1 %}{% endwith %}",
            "{% raw %}",
        ] {
            let text = format!("{{{{ me.host }}}}\nb\n{wrong}\nd\n{{{{ me.host }}}}\n");
            let why = filled(&text, Some(&[])).unwrap_err();
            assert!(why.ends_with("(template line 3)"), "{wrong}: {why}");
        }
        let latin = fill(b"a\n\xe4", &HostName::parse("h1").unwrap(), None).unwrap_err();
        assert!(latin.ends_with("(template line 2)"), "{latin}");
    }

    #[test]
    fn labels_convert_to_numbers_and_switches() {
        let labels = [("cores", " 4"), ("load", "2.5"), ("tls", "No"), ("word", "many")];
        let filled = |text| filled(text, Some(&labels));
        assert_eq!(filled("{{ me.labels.cores | int * 2 }}").unwrap(), "8");
        assert_eq!(
            filled("{{ me.labels.load | int }} {{ me.labels.word | int(7) }}").unwrap(),
            "2 7"
        );
        assert_eq!(filled("{{ 'on' if me.labels.tls | bool else 'off' }}").unwrap(), "off");
        assert!(filled("{{ me.labels.word | int }}").unwrap_err().contains("not a number"));
        assert!(filled("{{ me.labels.word | bool }}").unwrap_err().contains("accepts only"));
    }

    #[test]
    fn part_that_a_host_never_reaches_is_an_error_only_without_a_host() {
        let text = b"{% if me.host == 'h9' %}{{ me.hots }}{% endif %}";
        let found = vec!["me.hots is undefined; did you mean `host`? (template line 1)".to_owned()];
        assert_eq!(review(text, None), Review { errors: found.clone(), warnings: Vec::new() });
        let [h1, h9] = ["h1", "h9"].map(|name| ThisHost::new(HostName::parse(name).unwrap()));
        assert_eq!(review(text, Some(&h1)), Review { errors: Vec::new(), warnings: found.clone() });
        assert_eq!(review(text, Some(&h9)), Review { errors: found, warnings: Vec::new() });
    }

    #[test]
    fn template_for_any_host_is_rendered_by_the_check() {
        assert_eq!(review(b"name {{ 1 // 0 }}", None).errors.len(), 1);
    }

    #[test]
    fn result_that_differs_from_jinja_is_kept_with_a_warning() {
        let labels = BTreeMap::from([("tls".to_owned(), "false".to_owned())]);
        let me = ThisHost { labels, ..ThisHost::new(HostName::parse("h1").unwrap()) };
        for (text, result, warning) in [
            ("{% if me.labels.tls %}on{% endif %}", "on", "counts as true"),
            ("{{ ['a', 'B'] | sort | join }}", "Ba", "Jinja ignores the case"),
            ("{{ ['a', 'A'] | unique | join }}", "aA", "Jinja drops them"),
            ("{{ 7 // -2 }}", "-3", "rounds differently"),
            ("{{ ['a'][-1] | default('b') }}", "b", "`| last`"),
        ] {
            assert_eq!(fill(text.as_bytes(), &me.host, Some(&me.labels)).unwrap(), result);
            let Review { errors, warnings } = review(text.as_bytes(), Some(&me));
            assert!(errors.is_empty() && warnings.len() == 1, "{text}: {errors:?} {warnings:?}");
            assert!(warnings[0].contains(warning), "{text}: {warnings:?}");
        }
    }
}
