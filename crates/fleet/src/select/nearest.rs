//! Proposes the host, group or label that a selector without any match may have meant.

use std::collections::BTreeSet;

use quorate_base::diag::nearest;
use quorate_base::ident::shown;
use quorate_base::spec::rule::{HostSelector, LabelTest, Matcher};
use quorate_template::matching::ThisHost;

/// The names that exist. Each method returns a hint such as "did you mean `h1`?".
pub(crate) struct Nearest<'a> {
    hosts: &'a [ThisHost],
    groups: Vec<&'a str>,
    /// Whether the hints are for a file, and not for `--on`.
    is_in_site: bool,
}

impl<'a> Nearest<'a> {
    pub(crate) fn in_site(hosts: &'a [ThisHost], groups: Vec<&'a str>) -> Self {
        Nearest { hosts, groups, is_in_site: true }
    }

    pub(super) fn in_flag(hosts: &'a [ThisHost], groups: Vec<&'a str>) -> Self {
        Nearest { hosts, groups, is_in_site: false }
    }

    pub(crate) fn to_selector(&self, selector: &HostSelector) -> Option<String> {
        match selector {
            HostSelector::Names(names) => names.iter().find_map(|name| self.to_name(name)),
            HostSelector::Labels(tests) => tests.iter().find_map(|(key, test)| match test {
                LabelTest::Matches(matcher) => self.to_matcher(key, matcher),
                LabelTest::Exists(true) => self.to_key(key),
                LabelTest::Exists(false) => None,
            }),
        }
    }

    /// For a name or a pattern.
    pub(crate) fn to_name(&self, typed: &str) -> Option<String> {
        if self.groups.contains(&typed) {
            return self.to_group(typed);
        }
        if let Some((key, value)) = self.labels().find(|(_, value)| *value == typed) {
            return Some(self.label_hint(key, value));
        }
        if typed == "all" {
            return Some(hint("\"*\""));
        }

        let names = || self.hosts.iter().map(|it| it.host.as_str());
        if let Some((start, rest)) = typed.find(['*', '?', '[']).map(|at| typed.split_at(at)) {
            let lengths = [start.len(), start.len() + 1, start.len().saturating_sub(1)];
            let starts =
                lengths.into_iter().flat_map(|n| names().filter_map(move |it| it.get(..n)));
            let found = nearest(start, starts).filter(|found| *found != start)?;
            return Some(hint(&format!("{found}{rest}")));
        }
        let with_other_domain = names().find(|it| it.split('.').next() == typed.split('.').next());
        // Many hosts differ in one digit, so a letter that looks like a digit is the best clue.
        let with_digits = |name: &str| name.replace(['l', 'I'], "1").replace(['o', 'O'], "0");
        let look_alike = names().find(|name| with_digits(name) == with_digits(typed));
        let host = with_other_domain.or(look_alike).or_else(|| nearest(typed, names()));
        host.map(hint).or_else(|| self.to_group(typed))
    }

    pub(super) fn to_group(&self, typed: &str) -> Option<String> {
        let group = nearest(typed, self.groups.iter().copied())?;
        if self.is_in_site {
            Some(format!("for the group, write `hosts: {{groups: {}}}`", shown(group)))
        } else {
            Some(format!("for the group, write group:{}", shown(group)))
        }
    }

    pub(super) fn to_label(&self, key: &str, value: &str) -> Option<String> {
        let keys: BTreeSet<&str> = self.labels().map(|(key, _)| key).collect();
        let near_key = keys.get(key).copied().or_else(|| nearest(key, keys.iter().copied()))?;
        let values = self.labels().filter(|(key, _)| *key == near_key).map(|(_, value)| value);
        match nearest(value, BTreeSet::from_iter(values)) {
            Some(near) if (near_key, near) != (key, value) => Some(self.label_hint(near_key, near)),
            _ => self.to_key(key),
        }
    }

    fn to_matcher(&self, key: &str, matcher: &Matcher) -> Option<String> {
        match matcher {
            Matcher::Is(value) | Matcher::Glob(value) => self.to_label(key, value),
            Matcher::Any(all) => all.iter().find_map(|one| self.to_matcher(key, one)),
            Matcher::Regex(_) | Matcher::Not(_) => self.to_key(key),
        }
    }

    fn to_key(&self, typed: &str) -> Option<String> {
        let key = nearest(typed, self.labels().map(|(key, _)| key)).filter(|key| *key != typed)?;
        Some(format!("did you mean the label `{}`?", shown(key)))
    }

    fn label_hint(&self, key: &str, value: &str) -> String {
        if self.is_in_site {
            hint(&format!("{{labels: {{{key}: {value}}}}}"))
        } else {
            hint(&format!("{key}={value}"))
        }
    }

    fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let labels = self.hosts.iter().flat_map(|host| host.labels.iter());
        labels.map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

fn hint(text: &str) -> String {
    format!("did you mean `{}`?", shown(text))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use quorate_base::ident::HostName;

    #[test]
    fn hint_names_the_nearest_host_group_or_label() {
        let hosts = ["h0", "h1", "web01.example.org"].map(|name| ThisHost {
            labels: BTreeMap::from([("role".to_owned(), "cache".to_owned())]),
            ..ThisHost::new(HostName::parse(name).unwrap())
        });
        let nearest = Nearest::in_flag(&hosts, vec!["proxy"]);
        for (found, wanted) in [
            (nearest.to_name("hl"), "`h1`"),
            (nearest.to_name("web01"), "`web01.example.org`"),
            (nearest.to_name("wbe*"), "`web*`"),
            (nearest.to_name("porxy"), "group:proxy"),
            (nearest.to_name("cache"), "`role=cache`"),
            (nearest.to_label("role", "cahce"), "`role=cache`"),
            (nearest.to_label("rloe", "cache"), "`role=cache`"),
            (nearest.to_label("rloe", "db"), "the label `role`"),
        ] {
            assert!(found.as_ref().is_some_and(|it| it.contains(wanted)), "{wanted}: {found:?}");
        }
        assert_eq!(nearest.to_name("mail*"), None);
        assert_eq!(nearest.to_label("role", "cache"), None);
    }
}
