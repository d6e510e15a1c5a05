//! The generated sections of the pages in `docs/reference`. Pages are read when a test runs, so editing one rebuilds nothing.

use std::sync::Mutex;

/// Compares the text between `<!-- generated: NAME -->` and `<!-- end -->` in a page with `expected`. With `UPDATE_EXPECT` set, it
/// replaces that text instead.
pub fn assert_section(page: &str, name: &str, expected: &str) {
    // Several tests may rewrite sections of one page.
    static WRITING: Mutex<()> = Mutex::new(());
    let _alone = WRITING.lock();
    let path = crate::in_repository("docs/reference").join(page);
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{page}: {error}"));
    let (begin, end) = (format!("<!-- generated: {name} -->\n"), "<!-- end -->");
    let (before, rest) = text.split_once(&begin).unwrap_or_else(|| panic!("{page} lacks {begin}"));
    let (found, after) = rest.split_once(end).unwrap_or_else(|| panic!("{page}: {name} lacks {end}"));
    assert!(!expected.is_empty(), "nothing was generated for {name} in {page}");
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        return std::fs::write(&path, [before, &begin, expected, end, after].concat()).unwrap();
    }
    let difference = found.lines().zip(expected.lines()).find(|(found, expected)| found != expected);
    assert!(found == expected, "{page}: {name} differs from the code; run `make fix`. {difference:#?}");
}
