//! Resolves each name once. Classes and prefixes are no values, so a name means the same
//! definition in every use of its class or function.

use std::collections::{BTreeMap, BTreeSet};

use super::functions::{self, Function};
use super::syntax::{BlockId, Body, DefinitionId, Import, Name, NameId, STAR, Set, Tree};
use super::value::Value;
use super::world::Input;
use super::{USES_MAX, cycles};
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, nearest, suggest};

/// How many blocks all searches together can visit. Only `as *` makes a search long.
const VISITS_MAX: usize = 1 << 22;

const WORDS: [&str; 7] = [
    "const.res.file.state.exists",
    "const.res.file.state.absent",
    "const.res.tar.format.gnu",
    "const.res.tar.format.ustar",
    "os.family_debian",
    "os.family_redhat",
    "os.family_archlinux",
];

const NUMBERS: [(&str, i64); 4] = [
    ("const.res.gzip.level.no_compression", 0),
    ("const.res.gzip.level.best_speed", 1),
    ("const.res.gzip.level.best_compression", 9),
    ("const.res.gzip.level.default_compression", -1),
];

fn constant(path: &str) -> Option<Meaning> {
    let word = path.rsplit(['.', '_']).next().filter(|_| WORDS.contains(&path)).map(Value::from);
    let number =
        || NUMBERS.iter().find(|(name, _)| *name == path).map(|(_, number)| (*number).into());
    word.or_else(number).map(Meaning::Constant)
}

#[derive(Clone, Default)]
pub(super) enum Meaning {
    Definition(DefinitionId),
    /// One function for each number of arguments.
    BuiltIn(&'static [Function]),
    Constant(Value),
    Input(Input),
    /// The part of the path with this index is not in that scope.
    Unknown(usize, Scope),
    /// Another error is the cause.
    #[default]
    Broken,
}

#[derive(Clone, Copy)]
pub(super) enum Scope {
    Block(BlockId),
    BuiltIn(&'static str),
}

/// What a name means, and the includes that lead there.
#[derive(Clone, Default)]
pub(super) struct Route {
    pub(super) includes: Vec<DefinitionId>,
    pub(super) meaning: Meaning,
}

#[derive(Default)]
struct Table {
    /// One map for each [`Set`].
    own: [BTreeMap<String, DefinitionId>; 4],
    /// The imports with `as *`.
    stars: Vec<DefinitionId>,
}

pub(super) struct Scopes {
    tables: Vec<Table>,
    /// One for each of [`Tree::names`].
    pub(super) routes: Vec<Route>,
}

struct Resolver<'a> {
    tree: &'a Tree,
    scopes: Scopes,
    /// The file that sees `$vars` and `$params`.
    role: Option<usize>,
    begun: Vec<bool>,
    visits: usize,
}

impl Table {
    fn of(tree: &Tree, block: BlockId, sink: &mut Findings) -> Self {
        let mut table = Table::default();
        for &id in &tree.blocks[block].definitions {
            let new = &tree.definitions[id];
            if new.name == STAR {
                table.stars.push(id);
            } else if new.block == block
                && !new.name.is_empty()
                && let Some(old) = table.own[new.set as usize].insert(new.name.clone(), id)
                && let old = &tree.definitions[old]
                && matches!(old.body, Body::Parameter(_)) == matches!(new.body, Body::Parameter(_))
            {
                let message = format!("the {} is defined twice", new.set.mention(&new.name));
                let found =
                    Diagnostic::error(new.span, message).with_related(old.span, "first here");
                sink.add(found.with_help("rename or remove one of the two"));
            }
        }
        table
    }
}

impl Scopes {
    /// Reports duplicates and cycles. An unknown name is an error only once the check reaches it.
    pub(super) fn of(tree: &Tree, role: Option<BlockId>, sink: &mut Findings) -> Self {
        let tables = (0..tree.blocks.len()).map(|block| Table::of(tree, block, sink)).collect();
        let scopes = Scopes { tables, routes: vec![Route::default(); tree.names.len()] };
        let role = role.map(|top| tree.blocks[top].file);
        let mut resolver =
            Resolver { tree, scopes, role, begun: vec![false; tree.names.len()], visits: 0 };
        for (id, name) in tree.names.iter().enumerate() {
            if resolver.resolve(id, 0).is_none() {
                let found = Diagnostic::error(name.span, "too many includes or imports lead here");
                sink.add(found.with_help("use fewer of `include … as` and `import … as *`"));
                break;
            }
        }
        cycles::cut(tree, &mut resolver.scopes.routes, sink);
        resolver.scopes
    }

    pub(super) fn input(&self, name: NameId) -> Option<&Input> {
        if let Meaning::Input(input) = &self.routes[name].meaning { Some(input) } else { None }
    }

    /// The error for [`Meaning::Unknown`]. The search for a similar name is optional.
    pub(super) fn unknown(
        &self,
        tree: &Tree,
        name: &Name,
        (at, scope): (usize, Scope),
        searches: bool,
    ) -> Diagnostic {
        let parts: Vec<&str> = name.path.split('.').collect();
        let part = parts[at];
        let set = if at + 1 == parts.len() { name.set } else { Set::Prefix };
        let mention = name.set.mention(&name.path);
        let unsupported = Diagnostic::error(name.span, format!("the {mention} is not supported"));
        let block = match scope {
            Scope::BuiltIn(module) => {
                let help = suggest(part, functions::names(module), "the module has the functions");
                return Diagnostic { help, ..unsupported };
            }
            Scope::Block(_) if (set, part) == (Set::Function, "history") => {
                return unsupported.with_help("keep the earlier value in a file, or with `kv`");
            }
            Scope::Block(block) => block,
        };
        let visible = |set: Set| {
            let blocks =
                std::iter::successors(searches.then_some(block), |it| tree.blocks[*it].parent);
            blocks.flat_map(move |it| self.tables[it].own[set as usize].keys().map(String::as_str))
        };
        let is_visible = |set| visible(set).any(|known| known == part);
        let module = functions::modules().iter().filter(|it| it.rsplit('/').next() == Some(part));
        let help = match (set, parts.as_slice()) {
            (Set::Prefix, ["vars" | "params", _]) => {
                Some("only role.mcl has it; pass it to a class as an argument".to_owned())
            }

            (_, ["me", ..]) => {
                Some("write `$me.labels[\"KEY\"]`, `$me.groups` or `$me.facts.NAME`".to_owned())
            }
            (Set::Prefix, ["const", ..]) => suggest(
                &name.path,
                WORDS.into_iter().chain(NUMBERS.map(|it| it.0)),
                "known constants",
            ),
            (Set::Prefix, _) if let Some(module) = module.min_by_key(|it| it.len()) => {
                Some(format!("add `import \"{module}\"`"))
            }
            (Set::Prefix, _) if is_visible(Set::Variable) || matches!(part, "vars" | "params") => {
                Some("write `->` before the field of a struct".to_owned())
            }
            (Set::Function, _) if is_visible(Set::Variable) => {
                Some(format!("call the variable: `${part}(…)`"))
            }
            (Set::Variable, _) if is_visible(Set::Function) => {
                Some(format!("a named function is no value; write `func($x) {{ {part}($x) }}`"))
            }
            _ => {
                let always = match set {
                    Set::Variable => vec!["hostname"],
                    Set::Function => functions::names(""),
                    Set::Class | Set::Prefix => Vec::new(),
                };
                nearest(part, visible(set).chain(always))
                    .map(|near| format!("did you mean `{near}`?"))
            }
        };
        let help = help.unwrap_or_else(|| format!("define or import the {}", set.mention(part)));
        Diagnostic::error(name.span, format!("unknown {mention}")).with_help(help)
    }
}

impl Resolver<'_> {
    /// Returns `None` at a limit. A name that needs itself stays broken, and `cycles` reports it.
    fn resolve(&mut self, id: NameId, depth: usize) -> Option<()> {
        if !std::mem::replace(&mut self.begun[id], true) {
            (depth <= USES_MAX && self.visits <= VISITS_MAX).then_some(())?;
            self.scopes.routes[id].meaning = self.follow(id, depth)?;
        }
        Some(())
    }

    fn follow(&mut self, id: NameId, depth: usize) -> Option<Meaning> {
        let tree = self.tree;
        let name = &tree.names[id];
        let mut scope = Scope::Block(name.block);
        let last = name.path.matches('.').count();
        for (at, part) in name.path.split('.').enumerate() {
            let prefix =
                match self.find(scope, if at == last { name.set } else { Set::Prefix }, part) {
                    Some(Meaning::Definition(prefix)) if at < last => prefix,
                    Some(meaning) => return Some(meaning),
                    None => return Some(self.given(name).unwrap_or(Meaning::Unknown(at, scope))),
                };
            scope = match tree.definitions[prefix].body {
                Body::Import(Import::File(top)) => Scope::Block(top),
                Body::Import(Import::BuiltIn(module)) => Scope::BuiltIn(module),
                Body::Include(class, _) => {
                    self.scopes.routes[id].includes.push(prefix);
                    self.resolve(class, depth + 1)?;
                    let Meaning::Definition(class) = self.scopes.routes[class].meaning else {
                        break;
                    };
                    let Body::Class(body) = tree.definitions[class].body else { break };
                    Scope::Block(body)
                }
                _ => break,
            };
        }
        Some(Meaning::Broken)
    }

    /// The variables with a dot that need no definition.
    fn given(&self, name: &Name) -> Option<Meaning> {
        let is_in_role = self.role == Some(self.tree.blocks[name.block].file);
        Some(Meaning::Input(match Vec::from_iter(name.path.split('.'))[..] {
            _ if name.set != Set::Variable => return None,
            ["vars", name] if is_in_role => Input::Variable(name.to_owned()),
            ["params", name] if is_in_role => Input::Parameter(name.to_owned()),
            ["me", "labels"] => Input::Labels,
            ["me", "groups"] => Input::Groups,
            ["me", "facts", name] => Input::Fact(name.to_owned()),
            _ => return constant(&name.path),
        }))
    }

    fn find(&mut self, scope: Scope, set: Set, name: &str) -> Option<Meaning> {
        let tree = self.tree;
        match (scope, set) {
            (Scope::BuiltIn(module), Set::Function) => {
                functions::find(module, name).map(Meaning::BuiltIn)
            }
            (Scope::BuiltIn(""), Set::Variable) => {
                (name == "hostname").then_some(Meaning::Input(Input::Host))
            }
            (Scope::BuiltIn(module), Set::Variable) => constant(&format!("{module}.{name}")),
            (Scope::BuiltIn(_), _) => None,
            (Scope::Block(block), _) => {
                std::iter::successors(Some(block), |it| tree.blocks[*it].parent)
                    .find_map(|block| self.find_here(block, set, name))
                    .or_else(|| self.find(Scope::BuiltIn(""), set, name))
            }
        }
    }

    /// Searches one block, and then its imports with `as *` from the last to the first.
    fn find_here(&mut self, block: BlockId, set: Set, name: &str) -> Option<Meaning> {
        let mut open: Vec<DefinitionId> = Vec::new();
        let mut seen = BTreeSet::new();
        let mut next = Some(block);
        loop {
            if let Some(table) = next.take().map(|block| &self.scopes.tables[block]) {
                if let Some(id) = table.own[set as usize].get(name) {
                    return Some(Meaning::Definition(*id));
                }
                self.visits += table.stars.len();
                open.extend(&table.stars);
            }
            match self.tree.definitions[open.pop()?].body {
                Body::Import(Import::File(top)) => next = seen.insert(top).then_some(top),
                Body::Import(Import::BuiltIn(module)) => {
                    if let Some(found) = self.find(Scope::BuiltIn(module), set, name) {
                        return Some(found);
                    }
                }
                _ => return Some(Meaning::Broken),
            }
        }
    }
}
