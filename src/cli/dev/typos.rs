//! Finds the host names of a site that look like typos of its other host names.
//!
//! A deploy notices a typo because the name matches no host. Under `dev`, each name becomes a host.
//! Correct names are often one character apart too, such as `web1` and `web2`, or `db1` and `lb1`.

/// In a name with fewer letters, one other letter makes another word.
const LETTERS_MIN: usize = 3;

/// A host name, and where the site has it.
pub(super) struct NamedHost {
    pub(super) name: String,
    pub(super) place: String,
    pub(super) is_in_group: bool,
}

/// One line for each probable typo. Of two similar names, the one in a group counts as correct, and
/// otherwise the earlier one.
pub(super) fn warnings(mut hosts: Vec<NamedHost>) -> Vec<String> {
    hosts.sort_by_key(|host| !host.is_in_group);

    let mut correct: Vec<Spelling<'_>> = Vec::new();
    let mut warnings = Vec::new();
    for host in &hosts {
        if correct.iter().any(|other| other.host.name == host.name) {
            continue;
        }

        let typed = Spelling::of(host);
        let similar = correct.iter().filter(|other| typed.is_typo_of(other));
        match similar.min_by_key(|other| other.numbers != typed.numbers) {
            Some(meant) => warnings.push(format!(
                "warning: {}: `{}` becomes a host of its own; did you mean `{}`?",
                host.place, host.name, meant.host.name
            )),
            None => correct.push(typed),
        }
    }
    warnings
}

/// A name without its case, its separators and its leading zeros.
struct Spelling<'h> {
    host: &'h NamedHost,
    letters: Vec<u8>,
    /// The position in `letters` of the last letter of each word.
    word_ends: Vec<usize>,
    numbers: Vec<&'h str>,
}

impl<'h> Spelling<'h> {
    fn of(host: &'h NamedHost) -> Self {
        let mut letters = Vec::new();
        let mut word_ends = Vec::new();
        for word in host.name.split(|letter: char| !letter.is_ascii_alphabetic()) {
            if !word.is_empty() {
                letters.extend(word.to_ascii_lowercase().bytes());
                word_ends.push(letters.len() - 1);
            }
        }

        let numbers = host.name.split(|letter: char| !letter.is_ascii_digit());
        let numbers = numbers.filter(|digits| !digits.is_empty());
        let numbers = numbers.map(|digits| digits.trim_start_matches('0')).collect();
        Spelling { host, letters, word_ends, numbers }
    }

    fn is_typo_of(&self, other: &Spelling<'_>) -> bool {
        // Only the letters between the common start and the common end differ.
        let start = self.letters.iter().zip(&other.letters).take_while(|(a, b)| a == b).count();
        let mut own = &self.letters[start..];
        let mut theirs = &other.letters[start..];
        while !own.is_empty() && own.last() == theirs.last() {
            own = &own[..own.len() - 1];
            theirs = &theirs[..theirs.len() - 1];
        }

        let is_long = self.letters.len().max(other.letters.len()) >= LETTERS_MIN;
        match (own, theirs) {
            ([], []) => self.numbers == other.numbers,
            ([a, b], [c, d]) => a == d && b == c,
            ([], [_]) | ([_], []) => is_long,
            // The last letter often tells hosts apart, as in `web-a` and `web-b`. But then a
            // group would rarely have only one of them.
            ([_], [_]) if self.word_ends.contains(&start) => {
                is_long && other.host.is_in_group && !self.host.is_in_group
            }
            ([_], [_]) => is_long,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The warnings for the members of a group, and for names outside it.
    fn check(members: &str, others: &str) -> Vec<String> {
        let mut hosts = Vec::new();
        for (names, is_in_group) in [(others, false), (members, true)] {
            for name in names.split_whitespace() {
                hosts.push(NamedHost { name: name.into(), place: "here".into(), is_in_group });
            }
        }
        warnings(hosts)
    }

    #[test]
    fn slip_of_one_key_gets_a_warning() {
        for typo in ["wbe2", "we2", "webb2", "wrb2", "wev2", "Web2", "web-2", "web02"] {
            let wanted =
                format!("warning: here: `{typo}` becomes a host of its own; did you mean `web2`?");
            assert_eq!(check("web1 web2", typo), [wanted]);
        }
        assert_eq!(check("web1", "webl").len(), 1);
        assert_eq!(check("web1 wbe2 web3", "").len(), 1);
        assert_eq!(check("", "db1 bd1").len(), 1);
    }

    #[test]
    fn usual_families_of_names_get_no_warning() {
        for (members, others) in [
            ("web1 web2 web10", "web1 web3 web"),
            ("lb1", "db1 mx1"),
            ("app1 api1", ""),
            ("web-a web-b a.example.org b.example.org", ""),
            ("", "node-a node-b a b c"),
            ("10.0.1.11 10.0.11.1 rack1-11 rack11-1", ""),
        ] {
            assert_eq!(check(members, others), [""; 0], "{members} {others}");
        }
    }
}
