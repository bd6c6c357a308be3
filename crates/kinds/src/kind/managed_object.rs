//! Finds conflicts between resources that manage the same object, such as a file.

use super::line_pattern::LinePattern;

/// One requirement that a resource places on the file or key that it manages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Aspect {
    /// Whether the object exists.
    Exists(bool),
    /// The complete content of the file, or the value of the key.
    Whole(String),
    /// The origin of the file's content, such as the path of a source file. The content itself is
    /// unknown until the resource runs.
    Made(String),
    /// One line of a file. The flag is true if the line must be present, and false if it must be
    /// absent.
    Part(String, bool),
    /// The lines that match a pattern, with the line that replaces one. `None` removes them all.
    Matches(LinePattern, Option<String>),
    /// One entry of a file, such as a setting, given as its key and its value. The value is `None`
    /// if the entry must be absent.
    Entry(String, Option<String>),
    /// A file attribute, given as a field name and a value, such as `owner` and `root`.
    Attribute(&'static str, String),
}

/// A disagreement between two resources that manage the same object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// What the resources disagree about, such as `content` or `mode`.
    pub about: &'static str,
    /// Whether the conflict is definite, as opposed to only possible. Suppose one resource copies a
    /// file, and another adds a line to the copy. They conflict only if the original lacks that
    /// line. The original's content is not known yet, so the conflict is only possible.
    pub certain: bool,
}

/// Returns the first conflict between two resources.
pub fn conflict(one: &[Aspect], other: &[Aspect]) -> Option<Conflict> {
    let all = || one.iter().flat_map(|a| other.iter().filter_map(move |b| pair(a, b)));
    let certain = all().next().map(|about| Conflict { about, certain: true });
    let made = |of: &[Aspect]| of.iter().any(|one| matches!(one, Aspect::Made(_)));
    let part = |of: &[Aspect]| of.iter().any(|one| matches!(one, Aspect::Part(..)));
    let whole = |of: &[Aspect]| of.iter().any(|aspect| matches!(aspect, Aspect::Whole(_)));
    let entry = |of: &[Aspect]| {
        of.iter().any(|aspect| matches!(aspect, Aspect::Entry(..) | Aspect::Matches(..)))
    };
    let may_undo =
        |a, b| made(a) && part(b) || (made(a) || whole(a)) && entry(b) || may_replace(a, b);
    let maybe = may_undo(one, other) || may_undo(other, one);
    certain.or(maybe.then_some(Conflict { about: "content", certain: false }))
}

/// Whether the pattern of one resource matches the line of the other.
fn may_replace(one: &[Aspect], other: &[Aspect]) -> bool {
    matches!((one, other), ([one], [other]) if matches_line_of(one, other))
}

fn matches_line_of(one: &Aspect, other: &Aspect) -> bool {
    let Aspect::Matches(pattern, own) = one else { return false };
    let (Aspect::Part(line, true) | Aspect::Matches(_, Some(line))) = other else { return false };
    own.as_ref() != Some(line) && pattern.matches(line.as_bytes())
}

/// Whether `one` takes away the line of `other`, wherever that line is in the file.
fn always_replaces(one: &Aspect, other: &Aspect) -> bool {
    let Aspect::Matches(pattern, own) = one else { return false };
    let takes_all = own.as_ref().is_none_or(|own| !pattern.matches(own.as_bytes()));
    matches_line_of(one, other) && (takes_all || matches_line_of(other, one))
}

fn pair(a: &Aspect, b: &Aspect) -> Option<&'static str> {
    use Aspect::{Attribute, Entry, Exists, Made, Matches, Part, Whole};
    match (a, b) {
        _ if always_replaces(a, b) || always_replaces(b, a) => Some("content"),
        (Matches(_, Some(a)), Part(b, false)) | (Part(b, false), Matches(_, Some(a))) => {
            (a == b).then_some("`state`")
        }
        (Matches(_, Some(_)), Exists(false)) | (Exists(false), Matches(_, Some(_))) => {
            Some("`state`")
        }
        (Exists(a), Exists(b)) => (a != b).then_some("`state`"),
        (Whole(a), Whole(b)) | (Made(a), Made(b)) => (a != b).then_some("content"),
        (Whole(_), Made(_)) | (Made(_), Whole(_)) => Some("content"),
        (Part(a, there), Part(b, other)) => (a == b && there != other).then_some("`state`"),
        (Entry(key, a), Entry(other, b)) if key == other && a != b => {
            Some(if a.is_some() && b.is_some() { "values" } else { "`state`" })
        }
        // One resource declares the whole content, and the other manages a single line. They
        // conflict if the content lacks a wanted line or contains an unwanted one.
        (Whole(all), Part(one, there)) | (Part(one, there), Whole(all)) => {
            (all.lines().any(|line| line == one) != *there).then_some("content")
        }
        (Exists(false), Whole(_) | Made(_) | Part(_, true) | Entry(_, Some(_)))
        | (Whole(_) | Made(_) | Part(_, true) | Entry(_, Some(_)), Exists(false)) => {
            Some("`state`")
        }
        // Do not report a conflict if one value is a name and the other is a numeric ID. Both may
        // mean the same user, as `root` and `0` do.
        (Attribute(name, a), Attribute(other, b)) => {
            let number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
            (name == other && a != b && number(a) == number(b)).then_some(name)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use Aspect::{Attribute, Exists, Part, Whole};

    use super::*;

    #[test]
    fn resources_conflict_if_they_undo_each_other() {
        let text = |text: &str| text.to_owned();
        for (one, other, wanted) in [
            (vec![Whole(text("a"))], vec![Whole(text("b"))], Some("content")),
            (vec![Whole(text("a"))], vec![Whole(text("a"))], None),
            (vec![Whole(text("a\nb"))], vec![Part(text("a"), true)], None),
            (vec![Whole(text("b"))], vec![Part(text("a"), true)], Some("content")),
            (vec![Whole(text("a"))], vec![Part(text("a"), false)], Some("content")),
            (vec![Attribute("owner", text("0"))], vec![Attribute("owner", text("root"))], None),
            (vec![Part(text("a"), true)], vec![Part(text("b"), false)], None),
            (vec![Part(text("a"), true)], vec![Part(text("a"), false)], Some("`state`")),
            (vec![Exists(true)], vec![Exists(false)], Some("`state`")),
            (vec![Exists(false)], vec![Part(text("a"), true)], Some("`state`")),
            (vec![Attribute("mode", text("1"))], vec![Attribute("owner", text("x"))], None),
            (vec![Attribute("mode", text("1"))], vec![Attribute("mode", text("2"))], Some("mode")),
        ] {
            let wanted = wanted.map(|about| Conflict { about, certain: true });
            assert_eq!(conflict(&one, &other), wanted, "{one:?} {other:?}");
            assert_eq!(conflict(&other, &one), wanted, "{other:?} {one:?}");
        }
        let copy = [Aspect::Made(text("source /a"))];
        let unsure = conflict(&copy, &[Part(text("a"), true)]);
        assert!(unsure.is_some_and(|one| !one.certain), "the source may have that line");
    }
}
