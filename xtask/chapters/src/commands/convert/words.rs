//! Rewrites the retired words in the comments of pages and in their shared settings.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};

use super::Texts;
use crate::document::directives::shared;
use crate::document::{Chapter, edit, migration, problem};
use crate::project::{Page, Project, documents, examples, inputs, records};
use crate::record::{self, ChapterRecord, FileRecord};
use crate::render::plain;

/// Returns the number of pages that have changed. Writes nothing unless all can be converted.
pub(super) fn convert(project: &Project) -> anyhow::Result<usize> {
    let pages =
        if project.is_book() { examples::with_book(project) } else { documents::all(project) }?;
    let has_lenient = pages.iter().any(|page| !page.chapter.header.is_strict);

    let mut texts = Texts::new();
    for Page { chapter, .. } in &pages {
        let mut edits = migration::comment_edits(&chapter.source, has_lenient);
        edits.extend(migration::block_edits(chapter));
        texts.extend(edit::texts(&edits, &|path| project.read(path))?);
    }
    let changed_pages = texts.len();

    for path in BTreeSet::from_iter(pages.iter().flat_map(|page| &page.chapter.settings_files)) {
        let old = project.read(path)?;
        let new = if path.ends_with(shared::FILE) {
            migration::rewrite_keys(&old, has_lenient)
        } else if let Some((before, own, after)) = super::own_table(&old) {
            [before, &migration::rewrite_keys(own, has_lenient), after].concat()
        } else {
            continue;
        };
        texts.extend((new != old).then(|| (path.clone(), new)));
    }

    let mut in_plain_form = Vec::new();
    for page in &pages {
        let old = &page.chapter;
        let cannot = || format!("cannot convert {}", old.source.at(0).file);
        let new = documents::with_texts(project, page, &texts).map_err(problem::error);
        let new = new.with_context(cannot)?;
        ensure!(new.blocks.len() == old.blocks.len(), "{}: it would get other blocks", cannot());

        if old.is_recorded {
            let before = records::read(project, &old.name)?;
            let after = migrate(project, (old, &new), before.clone(), &texts);
            if after != before {
                in_plain_form
                    .extend(plain::drifts(project, old, &before).is_empty().then_some(new));
                texts.insert(records::path(project, &old.name), record::print(&after));
            }
        }
    }
    texts.iter().try_for_each(|(path, text)| project.write(path, text))?;

    // The sentence that tells an event follows its word.
    for chapter in in_plain_form {
        plain::write(project, &chapter, &plain::texts(project, &chapter)?)?;
    }
    Ok(changed_pages)
}

/// Gives a record the digests of the new text. What was outdated stays so.
fn migrate(
    project: &Project,
    (old, new): (&Chapter, &Chapter),
    mut record: ChapterRecord,
    texts: &Texts,
) -> ChapterRecord {
    let pairs = || old.blocks.iter().zip(&new.blocks);
    for fence in &mut record.fences {
        if let Some((_, block)) = pairs().find(|(before, _)| before.digest == *fence) {
            fence.clone_from(&block.digest);
        }
    }
    for own in &mut record.blocks {
        let mut same = pairs().filter(|(before, _)| before.digest == own.fence);
        if let Some((_, block)) = same.find(|(before, _)| before.key.as_ref() == Some(&own.id)) {
            own.fence.clone_from(&block.digest);
            own.id = block.key.clone().unwrap_or_default();
        }
    }

    // A chapter may show its own source.
    for (path, file) in inputs::files(project, old) {
        if let Some(text) = texts.get(&path).filter(|_| record.files.get(&path) == Some(&file)) {
            record
                .files
                .insert(path, FileRecord::of_bytes(text.as_bytes(), !file.lines.is_empty()));
        }
    }
    record
}
