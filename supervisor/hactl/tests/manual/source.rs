//! Reads from the source code what no crate exports: comments, private constants, and the codes of events.

use super::{FILES, file};
use std::collections::BTreeMap;
use syn::visit::Visit;
use syn::{Attribute, BinOp, Expr, Item, Lit, Meta};

pub(super) fn items(path: &str) -> Vec<Item> {
    syn::parse_file(file(path)).unwrap_or_else(|error| panic!("{path}: {error}")).items
}

/// The items of all files in a folder.
pub(super) fn items_below(folder: &str) -> Vec<Item> {
    let paths = FILES.keys().filter(|path| path.starts_with(folder) && path.ends_with(".rs"));
    paths.filter(|path| !path.ends_with("tests.rs")).flat_map(|path| items(path)).collect()
}

/// The first paragraph of a documentation comment, as one line.
pub(super) fn summary(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(pair) if pair.path.is_ident("doc") => strings(&pair.value).pop(),
        _ => None,
    });
    Vec::from_iter(lines.map(|line| line.trim().to_owned()).take_while(|line| !line.is_empty())).join(" ")
}

/// The value of an option in `#[serde(...)]`; empty if it has none.
pub(super) fn serde_option(attributes: &[Attribute], name: &str) -> Option<String> {
    let lists = attributes.iter().filter(|it| it.path().is_ident("serde"));
    let options = lists.map(|it| it.meta.require_list().unwrap().tokens.to_string());
    Vec::from_iter(options).join(",").split(',').find_map(|option| {
        let (key, value) = option.split_once('=').unwrap_or((option, ""));
        (key.trim() == name).then(|| value.trim().trim_matches('"').to_owned())
    })
}

/// A key of a document: a field of a struct.
pub(super) struct Key {
    pub(super) name: String,
    /// The innermost type: `Volume` for `Vec<Volume>`.
    pub(super) type_name: String,
    pub(super) is_required: bool,
    pub(super) summary: String,
}

/// The keys of a struct, or of `NAMEDocument` if the type is written as that. Empty for any other type.
pub(super) fn keys(items: &[Item], name: &str) -> Vec<Key> {
    struct Innermost(String);
    impl Visit<'_> for Innermost {
        fn visit_ident(&mut self, ident: &syn::Ident) {
            self.0 = ident.to_string();
        }
    }
    let find = |name: &str| {
        items.iter().find_map(|item| match item {
            Item::Struct(it) if it.ident == name => Some(it),
            _ => None,
        })
    };
    let found = find(&format!("{name}Document")).or_else(|| find(name));
    let Some(found) = found.filter(|it| serde_option(&it.attrs, "deny_unknown_fields").is_some()) else {
        return vec![];
    };
    let key = |field: &syn::Field| {
        let mut innermost = Innermost(String::new());
        innermost.visit_type(&field.ty);
        Key {
            name: serde_option(&field.attrs, "rename")
                .unwrap_or_else(|| field.ident.as_ref().unwrap().to_string()),
            type_name: innermost.0,
            is_required: [&found.attrs, &field.attrs].iter().all(|it| serde_option(it, "default").is_none()),
            summary: summary(&field.attrs),
        }
    };
    found.fields.iter().map(key).collect()
}

/// The string literals in an expression, outside macros.
pub(super) fn strings(expression: &Expr) -> Vec<String> {
    struct Strings(Vec<String>);
    impl Visit<'_> for Strings {
        fn visit_lit_str(&mut self, literal: &syn::LitStr) {
            self.0.push(literal.value());
        }
    }
    let mut found = Strings(vec![]);
    found.visit_expr(expression);
    found.0
}

pub(super) fn constant(path: &str, name: &str) -> Expr {
    let found = items(path).into_iter().find_map(|item| match item {
        Item::Const(it) if it.ident == name => Some(*it.expr),
        _ => None,
    });
    found.unwrap_or_else(|| panic!("{path} has no constant {name}"))
}

/// Evaluates a constant; a time is in milliseconds.
pub(super) fn number(expression: &Expr) -> Option<u64> {
    match expression {
        Expr::Lit(syn::ExprLit { lit: Lit::Int(literal), .. }) => literal.base10_parse().ok(),
        Expr::Binary(it) => match it.op {
            BinOp::Mul(_) => Some(number(&it.left)? * number(&it.right)?),
            BinOp::Shl(_) => Some(number(&it.left)? << number(&it.right)?),
            _ => None,
        },
        Expr::Call(call) => {
            let Expr::Path(function) = &*call.func else { return None };
            let factor = match function.path.segments.last()?.ident.to_string().as_str() {
                "Millis" | "from_millis" => 1,
                "secs" | "from_secs" => 1000,
                _ => return None,
            };
            Some(factor * number(call.args.first()?)?)
        }
        _ => None,
    }
}

/// The code of each event with the keys of its values.
pub(super) fn events(items: &[Item]) -> BTreeMap<String, Vec<String>> {
    let kinds = items.iter().find_map(|item| match item {
        Item::Enum(it) if it.ident == "EventKind" => Some(&it.variants),
        _ => None,
    });

    let mut events = BTreeMap::new();
    for kind in kinds.unwrap() {
        let mut keys =
            Vec::from_iter(kind.fields.iter().filter_map(|it| Some(it.ident.as_ref()?.to_string())));
        keys.sort();
        events.insert(snake_case(&kind.ident.to_string()), keys);
    }
    events
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
