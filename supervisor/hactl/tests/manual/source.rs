//! Reads from the source code what no crate exports: comments, private constants, and the codes of events.

use super::{FILES, file};
use std::collections::BTreeMap;
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Expr, Item, Lit, Meta, Pat};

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

/// The code of each event with the keys of its values, from the calls `events.push(about, code, values, text)`.
pub(super) fn events(items: &[Item]) -> BTreeMap<String, Vec<String>> {
    let mut visitor = EventVisitor::default();
    items.iter().for_each(|item| visitor.visit_item(item));
    visitor.events
}

#[derive(Default)]
struct EventVisitor<'a> {
    /// The `let` statements so far in this function.
    locals: Vec<&'a syn::Local>,
    events: BTreeMap<String, Vec<String>>,
}

impl<'a> EventVisitor<'a> {
    /// The expressions that an argument can be: itself, or what its variable was given.
    fn origins(&self, argument: &'a Expr) -> Vec<&'a Expr> {
        let Expr::Path(variable) = argument else { return vec![argument] };
        let is_it = |pattern: &Pat| matches!(pattern, Pat::Ident(it) if variable.path.is_ident(&it.ident));
        let origins = self.locals.iter().rev().find_map(|local| {
            let value = &*local.init.as_ref()?.expr;
            match &local.pat {
                Pat::Tuple(tuple) => {
                    let mut elements =
                        TupleElements { at: tuple.elems.iter().position(is_it)?, found: vec![] };
                    elements.visit_expr(value);
                    Some(elements.found)
                }
                pattern => is_it(pattern).then(|| vec![value]),
            }
        });
        origins.unwrap_or_default()
    }
}

impl<'a> Visit<'a> for EventVisitor<'a> {
    /// Inline modules are tests.
    fn visit_item_mod(&mut self, _: &'a syn::ItemMod) {}

    fn visit_signature(&mut self, _: &'a syn::Signature) {
        self.locals.clear();
    }

    fn visit_local(&mut self, local: &'a syn::Local) {
        visit::visit_local(self, local);
        self.locals.push(local);
    }

    fn visit_expr_method_call(&mut self, call: &'a syn::ExprMethodCall) {
        visit::visit_expr_method_call(self, call);
        if call.method != "push" || call.args.len() != 4 {
            return;
        }
        let codes = Vec::from_iter(self.origins(&call.args[1]).into_iter().flat_map(strings));
        let mut keys = JsonKeys(vec![]);
        self.origins(&call.args[2]).into_iter().for_each(|values| keys.visit_expr(values));
        assert!(
            !codes.is_empty() && !keys.0.is_empty(),
            "an event's code and `json!` values must be written in the function that pushes it: {codes:?} {:?}",
            keys.0
        );
        for code in codes {
            let known = self.events.entry(code).or_default();
            known.extend(keys.0.iter().cloned());
            known.sort();
            known.dedup();
        }
    }
}

/// One element of each outermost tuple in an expression.
struct TupleElements<'a> {
    at: usize,
    found: Vec<&'a Expr>,
}

impl<'a> Visit<'a> for TupleElements<'a> {
    fn visit_expr_tuple(&mut self, tuple: &'a syn::ExprTuple) {
        self.found.extend(tuple.elems.iter().nth(self.at));
    }
}

/// The top-level keys of each `json!` in an expression.
struct JsonKeys(Vec<String>);

impl Visit<'_> for JsonKeys {
    fn visit_macro(&mut self, call: &syn::Macro) {
        let text = if call.path.is_ident("json") { call.tokens.to_string() } else { String::new() };
        let mut depth = 0;
        // Code and strings alternate.
        for window in Vec::from_iter(text.split('"')).windows(3).step_by(2) {
            depth = depth + window[0].matches('{').count() - window[0].matches('}').count();
            if depth == 1 && window[2].trim_start().starts_with(':') {
                self.0.push(window[1].to_owned());
            }
        }
    }
}
