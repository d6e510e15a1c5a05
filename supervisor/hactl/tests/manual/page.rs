//! The parts of a Markdown page that can be checked.

use pulldown_cmark::{BrokenLink, CodeBlockKind, Event, LinkType, Options, Parser, Tag, TagEnd};
use std::collections::BTreeSet;

/// The languages that a code block may name. Commands are looked for in all of them.
const LANGUAGES: [&str; 9] = ["console", "sh", "toml", "json", "yaml", "text", "ini", "python", "rust"];

#[derive(Default)]
pub(super) struct Page {
    pub(super) path: String,
    pub(super) blocks: Vec<Block>,
    /// The texts in backticks, each with its line.
    pub(super) spans: Vec<(usize, String)>,
    /// The targets of links and images, each with its line.
    pub(super) links: Vec<(usize, String)>,
    pub(super) anchors: BTreeSet<String>,
}

pub(super) struct Block {
    /// The line of the opening fence.
    pub(super) line: usize,
    pub(super) language: String,
    pub(super) text: String,
}

impl Page {
    pub(super) fn parse(path: &str, text: &str) -> Page {
        let mut page = Page { path: path.to_owned(), ..Page::default() };
        let (mut block, mut heading) = (None::<Block>, None::<String>);
        // `[text][label]` without a definition becomes a link to `[label]`, which does not resolve.
        let undefined = |link: BrokenLink| {
            (link.link_type == LinkType::Reference)
                .then(|| (format!("[{}]", link.reference).into(), "".into()))
        };
        let parser = Parser::new_with_broken_link_callback(text, Options::ENABLE_TABLES, Some(undefined));
        for (event, range) in parser.into_offset_iter() {
            let line = || 1 + text[..range.start].matches('\n').count();
            match event {
                Event::Start(Tag::CodeBlock(kind)) => {
                    let language = match kind {
                        CodeBlockKind::Fenced(language) => language.to_string(),
                        CodeBlockKind::Indented => String::new(),
                    };
                    block = Some(Block { line: line(), language, text: String::new() });
                }
                Event::End(TagEnd::CodeBlock) => page.blocks.extend(block.take()),
                Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&heading.take().unwrap()),
                Event::Text(text) => {
                    block.iter_mut().for_each(|block| block.text.push_str(&text));
                    heading.iter_mut().for_each(|heading| heading.push_str(&text));
                }
                Event::Code(code) => {
                    heading.iter_mut().for_each(|heading| heading.push_str(&code));
                    page.spans.push((line(), code.to_string()));
                }
                Event::Start(Tag::Link { link_type: LinkType::Email, .. }) => {}
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push((line(), dest_url.to_string()));
                }
                Event::Html(html) | Event::InlineHtml(html) => {
                    let values = [" src=\"", " href=\""].into_iter().flat_map(|key| html.split(key).skip(1));
                    let targets = values.filter_map(|rest| rest.split('"').next());
                    page.links.extend(targets.map(|target| (line(), target.to_owned())));
                }
                _ => {}
            }
        }
        page
    }

    /// Adds the anchor that GitHub gives a heading. A repeated heading gets a number.
    fn add_anchor(&mut self, heading: &str) {
        let kept = heading.to_lowercase().replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
        let first = kept.replace(' ', "-");
        let mut names = std::iter::once(first.clone()).chain((1..).map(|count| format!("{first}-{count}")));
        let free = names.find(|name| !self.anchors.contains(name));
        self.anchors.extend(free);
    }

    pub(super) fn fault(&self, line: usize, what: impl std::fmt::Display) -> String {
        format!("{}:{line}: {what}", self.path)
    }

    /// Blocks that would escape the checks, because it is not known what they hold.
    pub(super) fn unknown_blocks(&self) -> Vec<String> {
        let fault = |Block { line, language, text }: &Block| match language.as_str() {
            "console" if !text.lines().any(|line| super::shell::after_prompt(line).is_some()) => {
                Some(self.fault(*line, "a `console` block has no prompt; output alone is `text`"))
            }
            known if LANGUAGES.contains(&known) => None,
            _ => Some(self.fault(*line, format!("a code block must name one of {}", LANGUAGES.join(", ")))),
        };
        self.blocks.iter().filter_map(fault).collect()
    }
}
