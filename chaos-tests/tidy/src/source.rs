//! Source text: what of it is code, what of that is tests, and where a word stands.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::ops::Range;
use syn::{Attribute, Meta};

/// True if nothing but tests is in such a file.
pub(crate) fn is_test_file(path: &str) -> bool {
    path.contains("/tests/") || path.ends_with("tests.rs") || path.starts_with("chaos-tests/support/")
}

/// True for the source of what is shipped.
pub(crate) fn is_product(path: &str) -> bool {
    path.contains("/src/") && !path.starts_with("chaos-tests/") && !is_test_file(path)
}

/// The syntax tree. Its spans, and those of tokens, mean something only in the thread that has made them.
pub(crate) fn parse(path: &str, text: &str) -> syn::File {
    syn::parse_file(text).unwrap_or_else(|error| panic!("{path}:{}: {error}", error.span().start().line))
}

pub(crate) fn tokens(text: &str) -> Vec<TokenTree> {
    let stream: TokenStream = text.parse().unwrap_or_else(|error| panic!("{error}:\n{text}"));
    stream.into_iter().collect()
}

/// Calls `visit` with these tokens, and with those between each pair of brackets in them.
pub(crate) fn visit_levels(tokens: &[TokenTree], visit: &mut impl FnMut(&[TokenTree])) {
    visit(tokens);
    for token in tokens {
        if let TokenTree::Group(group) = token {
            visit_levels(&Vec::from_iter(group.stream()), visit);
        }
    }
}

/// True if the token is this name, keyword or punctuation mark.
pub(crate) fn is(token: &TokenTree, text: &str) -> bool {
    match token {
        TokenTree::Ident(name) => name == text,
        TokenTree::Punct(mark) => text.chars().eq([mark.as_char()]),
        TokenTree::Group(_) | TokenTree::Literal(_) => false,
    }
}

pub(crate) fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        matches!(&attribute.meta, Meta::List(list) if list.path.is_ident("cfg") && list.tokens.to_string() == "test")
    })
}

/// The text before a file's module of tests. By our habit the tests come last.
pub(crate) fn before_tests(text: &str) -> &str {
    if !text.contains("cfg(test)") {
        return text;
    }

    let tokens = tokens(text);
    let tests = (0..tokens.len()).find(|at| begins_test_module(&tokens[*at..]));
    tests.map_or(text, |at| &text[..tokens[at].span().byte_range().start])
}

fn begins_test_module(tokens: &[TokenTree]) -> bool {
    let [hash, TokenTree::Group(attribute), item @ ..] = tokens else { return false };
    if !is(hash, "#") || attribute.stream().to_string().replace(' ', "") != "cfg(test)" {
        return false;
    }

    let is_body =
        |token: &TokenTree| matches!(token, TokenTree::Group(it) if it.delimiter() == Delimiter::Brace);
    let Some(end) = item.iter().position(|token| is_body(token) || is(token, ";")) else { return false };
    is_body(&item[end]) && item[..end].iter().any(|token| is(token, "mod"))
}

/// The code of a file: no tests, comments or literals.
pub(crate) fn code_of(text: &str) -> String {
    bare(before_tests(text))
}

/// A source text with blanks in place of its comments and literals. All else stays where it is.
pub(crate) fn bare(text: &str) -> String {
    let mut bare = text.to_owned();

    // A doc comment is a literal too. Only these tokens are asked for their place, which is slow.
    visit_levels(&tokens(text), &mut |tokens| {
        for literal in tokens.iter().filter(|token| matches!(token, TokenTree::Literal(_))) {
            blank(&mut bare, literal.span().byte_range());
        }
    });

    // The lexer drops other comments. Without literals, nothing else looks like one.
    let mut done = 0;
    while let Some(start) = bare[done..].find('/').map(|at| done + at) {
        let rest = &bare[start..];
        let length = match rest.as_bytes().get(1) {
            Some(b'/') => rest.find('\n').unwrap_or(rest.len()),
            Some(b'*') => rest.find("*/").map_or(rest.len(), |end| end + 2),
            _ => 0,
        };
        blank(&mut bare, start..start + length);
        done = start + 1;
    }
    bare
}

fn blank(text: &mut String, range: Range<usize>) {
    let lines = Vec::from_iter(text[range.clone()].split('\n').map(|line| " ".repeat(line.len())));
    text.replace_range(range, &lines.join("\n"));
}

/// Each line that holds one of the words, with its place.
pub(crate) fn lines_with(path: &str, text: &str, words: &[&str], why: &str) -> Vec<String> {
    let numbered = text.lines().enumerate();
    let hits = numbered.flat_map(|(at, line)| {
        words
            .iter()
            .filter(|word| has_word(line, word))
            .map(move |word| format!("{path}:{}: `{word}` {why}", at + 1))
    });
    hits.collect()
}

/// True if `word` stands in the line by itself, not as a part of a longer name.
pub(crate) fn has_word(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let ends_open = !word.ends_with(is_part);
        !line[..at].ends_with(is_part) && (ends_open || !line[at + word.len()..].starts_with(is_part))
    })
}

/// True for what a name consists of.
pub(crate) fn is_part(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}
