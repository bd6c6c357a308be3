//! Tests patterns, conditions, expressions and templates separately.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use quorate_base::spec::rule::{LabelTest, Matcher};
use quorate_base::spec::{Fields, Value};

fn host(name: &str) -> HostName {
    HostName::parse(name).unwrap()
}

/// Creates one test export for each host in `hosts`, and calls `see` once with the whole list.
fn with<T>(hosts: &[&str], see: impl FnOnce(&[Subject<'_>], &ThisHost) -> T) -> T {
    let labels = BTreeMap::from([("role".to_owned(), "web".to_owned())]);
    let fields = Fields::from([
        ("content", Value::Str("{{ 7*7 }}".to_owned())),
        ("list", Value::List(vec![Value::Str("b".to_owned()), Value::Str("a".to_owned())])),
        ("recurse", Value::Bool(true)),
        ("size", Value::Int(7)),
    ]);
    let hosts: Vec<HostName> = hosts.iter().map(|name| host(name)).collect();
    let subjects = hosts.iter().map(|host| Subject {
        name: "a/b",
        kind: "file",
        host,
        channel: "default",
        labels: &labels,
        host_labels: &NO_LABELS,
        fields: &fields,
    });
    see(&subjects.collect::<Vec<_>>(), &ThisHost::new(host("lb1")))
}

static NO_LABELS: BTreeMap<String, String> = BTreeMap::new();

fn value(source: &str) -> Result<Value, String> {
    let template = Template::new(source, Scope::Export)?;
    with(&["web1"], |all, me| template.value(&Vars::of_export(&all[0], me)))
        .map_err(|error| error.to_string())
}

fn text(source: &str) -> Result<String, String> {
    let template = Template::new(source, Scope::Export)?;
    with(&["web1"], |all, me| template.text(&Vars::of_export(&all[0], me)))
        .map_err(|error| error.to_string())
}

fn path(source: &str) -> Result<String, String> {
    let template = Template::new(source, Scope::Export)?;
    with(&["web1"], |all, me| template.path(&Vars::of_export(&all[0], me)))
        .map_err(|error| error.to_string())
}

fn truth(source: &str) -> Result<bool, String> {
    let expression = Expression::new(source, Scope::Export)?;
    with(&["web1"], |all, me| expression.truth(&Vars::of_export(&all[0], me)))
}

/// Evaluates a template with the exports of these hosts.
fn gathered(source: &str, hosts: &[&str]) -> Result<String, String> {
    let template = Template::new(source, Scope::Gather)?;
    with(hosts, |all, me| template.text(&Vars::of_lists(all, Vec::new(), me)))
        .map_err(|error| error.to_string())
}

#[test]
fn a_glob_crosses_slashes_in_names_and_not_in_paths() {
    let glob = Matcher::Glob("/etc/*".to_owned());
    assert!(Pattern::new(&glob).unwrap().matches("/etc/n/b"));
    let of_path = Pattern::of_path(&glob).unwrap();
    assert!(of_path.matches("/etc/a") && !of_path.matches("/etc/n/b"));
}

#[test]
fn invalid_globs_and_regexes_are_rejected() {
    for wrong in ["", "[ab", "{a,b", "ab}"] {
        assert!(Pattern::new(&Matcher::Glob(wrong.to_owned())).is_err(), "{wrong:?}");
    }
    for wrong in ["(", "a)|(b", "[", &"a".repeat(257), "(a{1000}){1000}"] {
        assert!(Pattern::new(&Matcher::Regex(wrong.to_owned())).is_err(), "{wrong:?}");
    }
    let alternatives = Pattern::new(&Matcher::Regex("a|bc".to_owned())).unwrap();
    assert!(alternatives.matches("bc") && !alternatives.matches("xbc"), "all of it has to match");
}

#[test]
fn hosts_are_selected_by_glob_or_label() {
    let labels = BTreeMap::from([("site".to_owned(), "a".to_owned())]);
    let among = |selector: &HostSelector| is_among(selector, &host("web1"), &labels);
    assert!(among(&HostSelector::Names(vec!["db*".into(), "web*".into()])));
    assert!(!among(&HostSelector::Names(Vec::new())), "nobody");
    assert!(!among(&HostSelector::Names(vec!["[".into()])));
    let test = |value: &str| {
        let matches = LabelTest::Matches(Matcher::Glob(value.to_owned()));
        HostSelector::Labels(BTreeMap::from([("site".to_owned(), matches)]))
    };
    assert!(among(&test("a")) && !among(&test("b")));
    assert!(check_hosts(&test("[")).is_err());
}

#[test]
fn an_expression_gives_true_or_false_or_says_nothing() {
    assert_eq!(truth("host != me.host and labels.role == 'web'"), Ok(true));
    assert_eq!(truth("labels.role == 'db'"), Ok(false));
    assert_eq!(truth("labels.role"), Err("`if` returned a string, expected true or false".into()));
    assert_eq!(truth("labels.tier == 'x'"), Err("labels.tier is undefined".into()));
    assert_eq!(truth("not labels.tier == 'x'"), Err("labels.tier is undefined".into()));
    assert_eq!(truth("labels.tier is defined"), Ok(false));
    assert_eq!(truth("labels.tier|default('x') == 'x'"), Ok(true));
    assert_eq!(truth("rolle == 'web'"), Err("unknown variable rolle".into()));
    assert_eq!(truth("exports|length == 1"), Err("unknown variable exports".into()));
    assert!(truth("labels.role ==").is_err());
    assert!(truth("range(3)|length == 3").is_err(), "there are no functions");
}

#[test]
fn a_text_is_a_template_and_one_expression_alone_keeps_its_type() {
    assert_eq!(value("{{ fields.recurse }}"), Ok(Value::Bool(true)));
    assert_eq!(value("{{ fields.size }}"), Ok(Value::Int(7)));
    assert_eq!(value("n {{ fields.size }}"), Ok(Value::Str("n 7".into())));
    assert_eq!(value("{{ fields.recurse }}\n"), Ok(Value::Str("true\n".into())), "newline kept");
    assert_eq!(value("{{ labels.mode }}"), Err("labels.mode is undefined".into()));
    assert_eq!(value("x{{ labels.mode }}"), Err("labels.mode is undefined".into()));
    assert_eq!(value("{{ fields.list[5] }}"), Err("fields.list[5] is undefined".into()));
    assert_eq!(value("{{ labels[name] }}"), Err("labels[name] is undefined".into()));
    assert_eq!(text("{{ fields.content }}"), Ok("{{ 7*7 }}".into()), "exported text is data");
    assert_eq!(text("{{ labels|tojson }}"), Ok("{\"role\":\"web\"}".into()));
    assert_eq!(
        text("{{ name|basename }} {{ name|dirname }} {{ name|slug }}"),
        Ok("b a a-b".into())
    );
    assert_eq!(value("{{ '}}' }}"), Ok(Value::Str("}}".into())));
}

#[test]
fn value_in_a_path_is_a_single_part_of_it() {
    assert_eq!(path("/srv/{{ host }}/x"), Ok("/srv/web1/x".into()));
    assert_eq!(
        path("/srv/{{ name }}"),
        Err("the template cannot insert \"a/b\" into a path: the value contains a slash".into())
    );
    assert_eq!(path("/srv/{{ name|slug }}"), Ok("/srv/a-b".into()));
    assert_eq!(path("/srv/{{ name|subpath }}"), Ok("/srv/a/b".into()));
    for wrong in ["..", ".", "", "/etc", "a/../b", "a//b"] {
        assert!(path(&format!("/srv/{{{{ '{wrong}'|subpath }}}}")).is_err(), "{wrong:?}");
        assert!(path(&format!("/srv/{{{{ '{wrong}' }}}}")).is_err(), "{wrong:?}");
    }
    // The filter `subpath` accepts the path `a/..b`. The filter `trim` then turns it into the
    // unsafe path `a/..`, so the path must be checked again.
    assert!(path("/srv/{{ 'a/..b'|subpath|trim('b') }}").is_err());
    assert_eq!(literal_prefix("/srv/{{ host }}/a"), Some("/srv/"));
    assert_eq!(literal_prefix("/{{ host }}"), None);
    assert_eq!(literal_prefix("/srv/up"), Some("/srv/"));
    assert_eq!(literal_prefix("{{ host }}/a"), None);
    assert_eq!(literal_prefix("/srv/{% if a %}b/{% endif %}{{ host }}"), Some("/srv/"));
    assert_eq!(literal_prefix("/srv/{# a/b #}{{ host }}"), Some("/srv/"));
}

#[test]
fn exports_can_be_filtered_sorted_and_joined() {
    let all = |source: &str| gathered(source, &["web2", "web1", "db1"]);
    let list = "{% for e in exports if e.host is startingwith 'web' %}{{ loop.index }}{{ e.host }}\
                {{ ',' if not loop.last }}{% else %}none{% endfor %}";
    assert_eq!(all(list), Ok("1web2,2web1".into()));
    assert_eq!(gathered(list, &["db1"]), Ok("none".into()));
    assert_eq!(
        all("{{ exports|map(attribute='host')|sort|join(' ') }}"),
        Ok("db1 web1 web2".into())
    );
    assert_eq!(
        all("{{ exports|sort('host', reverse=true)|join('', 'host') }}"),
        Ok("web2web1db1".into())
    );
    assert_eq!(all("{{ exports|unique('labels.role')|length }}"), Ok("1".into()));
    assert_eq!(all("{{ exports|selectattr('host', 'in', ['db1'])|length }}"), Ok("1".into()));
    assert_eq!(all("{{ exports|rejectattr('labels.no')|length }}"), Ok("3".into()));
    assert_eq!(all("{{ (exports|first).host }}{{ exports[1].host }}"), Ok("web2web1".into()));
    assert_eq!(all("{{ exports|map(attribute='labels.no', default='-')|join }}"), Ok("---".into()));
    assert_eq!(all("{{ exports|map(attribute='host')|map('upper')|last }}"), Ok("DB1".into()));
    assert_eq!(
        all("{{ exports|map(attribute='labels.no') }}"),
        Err("labels.no is undefined".into())
    );
    let set = "{% if true %}{% set a = 1 %}{% endif %}\
               {% for e in exports %}{% set a = a + 1 %}{{ a }}\
               {% endfor %}{{ a }}";
    assert_eq!(all(set), Ok("2221".into()), "a variable set in a loop lasts one iteration");
    let first = "{{ (exports|first).host }}";
    assert_eq!(
        gathered(first, &[]),
        Err("the list is empty, so its first item is undefined".into())
    );
}

#[test]
fn operators_take_texts_and_numbers_and_no_lists() {
    for (source, wanted) in [
        ("7 // 2 + 7 % 4 * 2 - 1 == 8", Ok(true)),
        ("'a' < 'b' and 2 <= 2 and not 2 > 2 and 2 >= 2 and 'a' != 'b'", Ok(true)),
        ("'web' in host and host in ['web1', 'web2'] and 'role' in labels", Ok(true)),
        ("1 == '1' or 'b' not in fields.list", Ok(false)),
        ("{'web': true}[labels.role] and labels['role'] == 'web'", Ok(true)),
        (
            "host < 1",
            Err("this comparison or calculation does not work with a string and a \
             number"),
        ),
        ("fields.list == fields.list", Err("expected text or a number, found a list")),
        ("labels ~ '' == ''", Err("expected text or a number, found a map")),
        ("1 // 0 == 1", Err("integer overflow or division by zero")),
    ] {
        assert_eq!(truth(source), wanted.map_err(str::to_owned), "{source}");
    }
    for wrong in ["[host]|length == 1", "host[1:] == ''", "1 < 2 < 3", "1 / 2 == 1", "host|nothing"]
    {
        assert!(Expression::new(wrong, Scope::Export).is_err(), "{wrong}");
    }
}

#[test]
fn no_source_is_too_long_or_too_deep_for_the_stack() {
    let (before, after) =
        (["(", "[", "-", "not ", "{'a':"], ["|upper", ".a", "[0]", "+1", "('a')"]);
    for one in before.into_iter().chain(after) {
        for count in [20, 120, 250, 1000, 10_000] {
            let (open, close) = if after.contains(&one) { ("", one) } else { (one, "") };
            let (open, close) = (open.repeat(count), close.repeat(count));
            for source in [format!("{{{{ {open}name{close} }}}}"), format!("{{% for {open}")] {
                assert!(text(&source).is_err() || count < 1000, "{one} {count}");
            }
        }
    }
    assert_eq!(text(&format!("{{{{ {}1 }}}}", "1+".repeat(120))), Ok("121".to_owned()));
    assert_eq!(text(&format!("{{{{ {}1 }}}}", "-".repeat(250))), Ok("1".to_owned()));
    let nested = |count: usize| "{% if true %}".repeat(count) + &"{% endif %}".repeat(count);
    assert!(text(&nested(2000)).is_err(), "too many statements");
    assert!(text(&nested(64)).is_ok());
    let elifs =
        |count: usize| format!("{{% if false %}}{}{{% endif %}}", "{% elif false %}".repeat(count));
    assert!(text(&elifs(3000)).is_err());
    assert!(text(&elifs(126)).is_ok());
    assert!(text("{% include 'x' %}").is_err() && text("{% macro m() %}{% endmacro %}").is_err());
}

/// Evaluation fails if a template needs too much time or memory, even if the template is short. The
/// limits of the individual filters are tested in `tests/templates.rs`.
#[test]
fn few_words_make_no_large_value() {
    let spent = Err("evaluation needs too much time or memory".to_owned());
    let doubled = "{% set x = 'aaaaaaaaaaaaaaaa' %}".to_owned() + &"{% set x = x ~ x %}".repeat(40);
    assert_eq!(text(&doubled), spent);
    let more = "|replace('a', 'aaaaaaaaaaaaaaaaaaaa')".repeat(8);
    assert_eq!(text(&format!("{{{{ 'aaaaaaaaaaaaaaaaaaaa'{more} }}}}")), spent);
    let looped = "{% for a in ['a','a','a','a','a','a','a','a','a','a'] %}".repeat(8)
        + &"{% endfor %}".repeat(8);
    assert_eq!(text(&looped), spent);
    let large = "{% set x = 'aaaaaaaaaaaaaaaa' %}".to_owned() + &"{% set x = x ~ x %}".repeat(16);
    let too_much = Err("the output is larger than 1 MiB".to_owned());
    assert_eq!(text(&format!("{large}{{{{ x }}}}")).map(|text| text.len()), Ok(1 << 20));
    assert_eq!(text(&format!("{large}{{{{ x }}}}b")), too_much);
    assert_eq!(text(&format!("{large}{{{{ (x ~ x)|tojson }}}}")), too_much);
}

#[test]
fn a_thousand_exports_make_a_file_of_a_hundred_kilobytes() {
    let hosts: Vec<String> = (0..1000).map(|at| format!("web{at}")).collect();
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    let line = "{% for e in exports %}{% if e.labels.role == 'web' and e.host != me.host %}\
                backup server \
                {{ e.host|lower }}.example.org:{{ 8000 + e.fields.size }} {{ e.fields.content }} \
                weight={{ e.labels.weight|default('1') }} \
                check inter 10s fall 3 rise 2 maxconn 10000\n\
                {% endif %}{% endfor %}";
    let text = gathered(line, &hosts).unwrap();
    assert!(text.lines().count() == 1000 && text.len() > 100_000, "{} bytes", text.len());
}

proptest! {
    #[test]
    fn any_source_is_a_template_or_not_without_a_panic(
        source in
            "(\\{\\{|\\}\\}|\\{%|%\\}| |host|labels\\.a|'|\"|\\||\\(|\\)|if|for|in|~|\\PC){0,24}",
    ) {
        if let Ok(template) = Template::new(&source, Scope::Export) {
            let path = with(&["web1"], |all, me| {
                let vars = Vars::of_export(&all[0], me);
                drop(template.value(&vars));
                template.path(&vars)
            });
            if let (Ok(path), true) = (path, template.is_literal() && !source.contains("{#")) {
                prop_assert_eq!(path, source);
            }
        }
    }

    #[test]
    fn path_with_text_of_another_host_stays_below_its_prefix(
        name in "(\\.|/|a|\\PC|\0){0,6}",
    ) {
        for source in ["/srv/{{ name }}/x", "/srv/{{ name|slug }}/x", "/srv/{{ name|subpath }}/x"] {
            let template = Template::new(source, Scope::Export).unwrap();
            let path = with(&["h"], |all, me| {
                template.path(&Vars::of_export(&Subject { name: &name, ..all[0] }, me))
            });
            if let Ok(path) = path {
                let middle = path.strip_prefix("/srv/").unwrap().strip_suffix("/x").unwrap();
                let good = middle.split('/').all(|part| !matches!(part, "" | "." | ".."));
                prop_assert!(good && !path.contains('\0'), "{path:?}");
            }
        }
    }
}

#[test]
fn only_an_unknown_variable_has_its_own_compile_error() {
    for (source, name) in [("{{ nobody }}", Some("nobody")), ("{{ me | nothing }}", None)] {
        let found = match Template::new(source, Scope::Host).unwrap_err() {
            CompileError::UnknownVariable(name) => Some(name),
            CompileError::Syntax(_) | CompileError::Other(_) => None,
        };
        assert_eq!(found.as_deref(), name, "{source}");
    }
}

#[test]
fn undefined_value_of_this_host_is_not_blamed_on_an_export() {
    for (source, expected) in
        [("{{ labels.none }}", true), ("{{ me.labels.none }}", false), ("{{ 1 // 0 }}", false)]
    {
        let template = Template::new(source, Scope::Export).unwrap();
        let error = with(&["web1"], |all, me| template.text(&Vars::of_export(&all[0], me)));
        assert_eq!(error.unwrap_err().is_undefined_in_export(), expected, "{source}");
    }
}
