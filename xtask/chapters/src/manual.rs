//! Makes the manual for authors a part of quorate's built book. A page links to the manual's
//! Markdown, and the built page links to the built manual.

/// The manual's directory, both below the book's directory and below its built pages.
pub(crate) const FOLDER: &str = "authors";

/// Changes the links of a page from the manual's sources to its pages.
pub(crate) fn with_built_links(page: &str) -> String {
    page.replace(&format!("](../{FOLDER}/src/"), &format!("]({FOLDER}/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_to_the_manual_change() {
        let page = "[a](../authors/src/start.md#install) [b](sites.md) `../authors/src/`";
        let built = "[a](authors/start.md#install) [b](sites.md) `../authors/src/`";
        assert_eq!(with_built_links(page), built);
    }
}
