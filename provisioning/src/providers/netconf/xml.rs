//! Reading a switch's XML within limits, and writing text into ours.

use super::failure::{Failure, excerpt};
use roxmltree::{Document, Node};

/// The parser recurses, so deeper nesting could overflow the stack. OpenConfig's interfaces need about 15.
const DEPTH_MAX: usize = 48;

pub(super) fn parse(text: &str) -> Result<Document<'_>, Failure> {
    if is_too_deep(text) {
        return Err(Failure::Garbled(format!("the XML is nested more than {DEPTH_MAX} deep")));
    }
    Document::parse(text.trim_start())
        .map_err(|error| Failure::Garbled(excerpt(&format!("invalid XML: {error}"))))
}

fn is_too_deep(mut text: &str) -> bool {
    let mut depth = 0_usize;
    while let Some((_, tag)) = text.split_once('<') {
        let skipped = [("!--", "-->"), ("![CDATA[", "]]>"), ("?", "?>")];
        if let Some((inside, end)) =
            skipped.iter().find_map(|(start, end)| Some((tag.strip_prefix(start)?, end)))
        {
            text = inside.split_once(end).map_or("", |(_, rest)| rest);
            continue;
        }
        let mut quote = None;
        let end = tag.find(|it| {
            if quote == Some(it) {
                quote = None;
            } else if quote.is_none() && matches!(it, '"' | '\'') {
                quote = Some(it);
            }
            quote.is_none() && it == '>'
        });
        let Some((tag, rest)) = end.and_then(|end| tag.split_at_checked(end)) else { break };
        depth = if tag.starts_with('/') {
            depth.saturating_sub(1)
        } else {
            depth + usize::from(!tag.ends_with('/'))
        };
        if depth > DEPTH_MAX {
            return true;
        }
        text = rest;
    }
    false
}

/// The elements at a path such as `state/oper-status`. Elements that vendors add in their own namespaces are skipped.
pub(super) fn all<'a, 'i>(node: Node<'a, 'i>, path: &str) -> Vec<Node<'a, 'i>> {
    let is_standard = |it: &str| it.starts_with("http://openconfig.net/") || it.starts_with("urn:ietf:");
    path.split('/').fold(vec![node], |parents, name| {
        let children = parents.iter().flat_map(Node::children);
        children
            .filter(|it| it.tag_name().name() == name && it.tag_name().namespace().is_none_or(is_standard))
            .collect()
    })
}

/// The values of the leaves at a path.
pub(super) fn values<'a>(node: Node<'a, '_>, path: &str) -> Vec<&'a str> {
    all(node, path).iter().filter_map(Node::text).map(str::trim).filter(|it| !it.is_empty()).collect()
}

pub(super) fn value<'a>(node: Node<'a, '_>, path: &str) -> Option<&'a str> {
    values(node, path).first().copied()
}

pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\r', "&#13;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn deep_nesting_is_an_error_however_it_is_written() {
        for level in ["<a>", "<a b='/>'>", "<a><!--></a>-->", "<a><![CDATA[</a>]]>", "<a><?p </a>?>"] {
            assert!(parse(&level.repeat(100_000)).unwrap_err().to_string().contains("nested"), "{level}");
        }
        assert!(parse(&format!("<a>{}</a>", "<b/><c></c>".repeat(100))).is_ok());
    }

    proptest! {
        #[test]
        fn text_stays_text(text in "[a<>&\\]\"'/\r\n é]{1,30}") {
            let xml = format!("<a>{}</a>", escape(&text));
            prop_assert!(!xml.contains("]]>"));
            let document = parse(&xml).unwrap();
            prop_assert_eq!(document.root_element().text(), Some(text.as_str()));
        }

        #[test]
        fn no_input_panics(text in "(<a|</a>|/|>|<!--|-->|<\\?|'|\"|é| b=){0,30}") {
            prop_assert!(parse(&text).is_err() || text.contains("<a"));
        }
    }
}
