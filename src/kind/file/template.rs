//! Fills in a template for one host. Collect rules and exports use the same template language.

use std::collections::BTreeMap;

use crate::ident::HostName;
use crate::matching::{Scope, Template, ThisHost, Vars};

/// The maximum size of a template, in bytes. [`Template::new`] has the same limit.
pub(crate) const TEXT_BYTES_MAX: usize = 64 << 10;

/// Renders the template for this host. `labels` is `None` until the host's labels are known.
pub(crate) fn fill(
    text: &[u8],
    host: &HostName,
    labels: Option<&BTreeMap<String, String>>,
) -> Result<String, String> {
    if text.len() > TEXT_BYTES_MAX {
        let most = TEXT_BYTES_MAX >> 10;
        return Err(format!(
            "it has more than {most} KiB; shorten it, or use `source` for plain text"
        ));
    }
    let text = std::str::from_utf8(text)
        .map_err(|_| "it is not UTF-8 text; save it as UTF-8, or use `source`".to_owned())?;
    if labels.is_none() && text.contains("labels") {
        return Err("the labels of this host are not known yet".to_owned());
    }
    let labels = labels.cloned().unwrap_or_default();
    let me = ThisHost { labels, ..ThisHost::new(host.clone()) };
    let template = Template::new(text, Scope::Host).map_err(|why| {
        let is_misnamed = why.starts_with("unknown variable");
        if is_misnamed { why + "; use `me.host` or `me.labels`" } else { why }
    })?;
    template.text(&Vars::of_host(&me)).map_err(|why| why.to_string())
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
        assert_eq!(misnamed, "unknown variable hostname; use `me.host` or `me.labels`");
        let long = filled(&"x".repeat(TEXT_BYTES_MAX + 1), None).unwrap_err();
        assert!(long.contains("64 KiB"), "{long}");
    }
}
