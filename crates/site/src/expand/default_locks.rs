//! Names the lock that a service has if it takes turns without `lock`.
//!
//! The hosts that get a service from the same entry must agree on that name, and it should outlast
//! edits of the site. So it has the roles and the declared name, but no `hosts` and no position,
//! except for a number that tells equal entries apart: `svc.shop`, or `db.2/svc.postgresql`.

use super::declaration::{Body, Declaration};
use super::expanded::ItemResult;
use super::form::Shape;
use super::placed::{Parent, Placed, Walk};
use super::role::SITE_ROLE;
use quorate_base::ident::ResourceId;

pub(super) fn name(walk: &Walk<'_>, placed: &Placed<'_>, id: &ResourceId) -> String {
    let declaration = placed.declaration;
    let written = written_name(declaration);
    let mut is_loop = has_loop(declaration);

    let mut roles = String::new();
    let mut frame = placed.frame;
    while let Some(Parent { frame: outer, placed: at }) = walk.frames[frame].parent {
        let entry = walk.placed[at].declaration;
        let entries = &walk.source.roles[walk.frames[outer].role].declarations;
        let number = number(entries, entry, |other| other.role() == entry.role());
        let role = &walk.source.roles[walk.frames[frame].role].name;
        roles = format!("{role}{number}/{roles}");
        is_loop |= has_loop(entry);
        frame = outer;
    }

    // A template can give each host another name for the same service. But a loop makes several.
    let name = written.filter(|_| !is_loop).unwrap_or(id.name());
    let name = String::from_iter(name.chars().filter(|letter| !"{ }".contains(*letter)));
    let number = if placed.frame == 0 {
        let is_alike = |other: &Declaration| {
            other.kind_name() == declaration.kind_name() && written_name(other) == written
        };
        number(&walk.source.roles[SITE_ROLE].declarations, declaration, is_alike)
    } else {
        String::new()
    };
    format!("{roles}{}.{name}{number}", id.kind())
}

/// Nothing for the first of several equal entries, `.2` for the second, and so on.
fn number(
    all: &[Declaration],
    entry: &Declaration,
    is_alike: impl Fn(&Declaration) -> bool,
) -> String {
    let earlier = all.iter().take_while(|other| !std::ptr::eq(*other, entry));
    match earlier.filter(|other| is_alike(other)).count() {
        0 => String::new(),
        count => format!(".{}", count + 1),
    }
}

fn has_loop(declaration: &Declaration) -> bool {
    matches!(&declaration.body, Body::Templated(templated) if templated.for_each.is_some())
}

/// The `name` of a resource as the site writes it, with its templates.
fn written_name(declaration: &Declaration) -> Option<&str> {
    match &declaration.body {
        Body::Fixed(expanded) => match &expanded.items.iter().next()?.result {
            ItemResult::Resource(spec) => Some(spec.id.name()),
            _ => None,
        },
        Body::Templated(templated) => match &templated.field("name")?.shape {
            Shape::Scalar { text, .. } => Some(text.as_str()),
            Shape::Text(text) => Some(text.source()),
            _ => None,
        },
        Body::Mcl(_) => None,
    }
}
