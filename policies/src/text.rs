//! Makes anybody's text harmless on a terminal and in a log.

/// True for characters that move the cursor, start an escape sequence, end a line or reverse the direction of the text.
pub fn steers(char: char) -> bool {
    char.is_control() || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// One line, with those characters spelled out: `\n`, `\u{1b}`.
pub fn printable(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for char in text.chars() {
        if steers(char) {
            line.extend(char.escape_default());
        } else {
            line.push(char);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_steers_is_spelled_out() {
        assert_eq!(printable("東京 \"é\" a\\b"), "東京 \"é\" a\\b");
        assert_eq!(printable("a\r\n\x1b[2J\u{9b}\u{202e}"), r"a\r\n\u{1b}[2J\u{9b}\u{202e}");
    }
}
