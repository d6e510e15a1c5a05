//! Compares the product's serialized names and metrics with `chaos-tests/system/released/pinned-names.txt`.
//!
//! Renaming a Rust field or variant silently renames it in the log, in messages between members and in the API. The golden file
//! turns that into a test failure.

use crate::source::is_for_tests;
use syn::punctuated::Punctuated;
use syn::visit::Visit;
use syn::{Attribute, Expr, ExprLit, Fields, Lit, Meta, Token};

/// One line of the golden file: `type Name: a b`, or `metric name: label label`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pin {
    kind: String,
    label: String,
    names: Vec<String>,
}

impl Pin {
    fn new(kind: &str, label: &str, mut names: Vec<String>) -> Pin {
        names.sort();
        Pin { kind: kind.to_owned(), label: label.to_owned(), names }
    }

    /// `None` for comments, and for the routes and schemas that the supervisor's own test compares.
    pub(crate) fn parse(line: &str) -> Option<Pin> {
        let (head, names) = line.split_once(':')?;
        let (kind, label) = head.split_once(' ').filter(|(kind, _)| ["type", "metric"].contains(kind))?;
        Some(Pin::new(kind, label, names.split_whitespace().map(str::to_owned).collect()))
    }

    pub(crate) fn line(&self) -> String {
        format!("{} {}: {}", self.kind, self.label, self.names.join(" ")).trim_end().to_owned()
    }

    /// Rust's type names are not serialized, so a type may be renamed.
    fn is_renamed_to(&self, new: &Pin) -> bool {
        self.kind == "type" && new.kind == "type" && self.names == new.names
    }

    fn is_extended_to(&self, new: &Pin) -> bool {
        (&self.kind, &self.label) == (&new.kind, &new.label)
            && self.names.iter().all(|it| new.names.contains(it))
    }
}

/// The pinned lines that the code no longer satisfies. Each line of `found` satisfies at most one.
pub(crate) fn lost(pinned: &[Pin], found: &[Pin]) -> Vec<Pin> {
    let (mut lost, mut unused) = (pinned.to_vec(), found.to_vec());
    for satisfies in [Pin::eq, Pin::is_renamed_to, Pin::is_extended_to] {
        lost.retain(|old| {
            unused.iter().position(|new| satisfies(old, new)).map(|at| unused.remove(at)).is_none()
        });
    }
    lost
}

/// The metrics listed in `docs/reference/metrics.md`, which is generated from the registry.
pub(crate) fn metrics(page: &str) -> impl Iterator<Item = Pin> {
    page.lines().filter_map(|line| {
        let series = line.strip_prefix("- `")?.split('`').next()?;
        let mut words = series.split(['{', ',', '}']).filter(|word| !word.is_empty());
        Some(Pin::new("metric", words.next()?, words.map(str::to_owned).collect()))
    })
}

/// The names that serde derives for the types of one file, without its tests. A variant's field is `variant.field`.
pub(crate) fn types(source: &str) -> syn::Result<Vec<Pin>> {
    let mut types = Types(vec![]);
    types.visit_file(&syn::parse_file(source)?);
    Ok(types.0)
}

/// The serialized names of an enum's variants, in CamelCase as the scenarios print them.
pub(crate) fn variants(types: &[Pin], name: &str) -> Vec<String> {
    let names = types.iter().filter(|pin| pin.label == name).flat_map(|pin| &pin.names);
    names.filter(|name| !name.contains(['.', '='])).map(|name| camel_case(name)).collect()
}

fn camel_case(snake: &str) -> String {
    snake.split('_').map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}

struct Types(Vec<Pin>);

impl Types {
    fn add(&mut self, name: &syn::Ident, attributes: &[Attribute], mut names: Vec<String>) {
        let derives = |name: &str| {
            let is_it = |meta: &Meta| meta.path().segments.last().is_some_and(|last| last.ident == name);
            options(attributes, "derive").iter().any(is_it)
        };
        let has = |key: &str| has_option(attributes, key);
        let writes = derives("Serialize") && !has("into");
        let reads = derives("Deserialize") && !has("from") && !has("try_from");
        names.extend(
            ["tag", "content"].iter().filter_map(|key| Some(format!("{key}={}", value(attributes, key)?))),
        );
        if (writes || reads) && !has("transparent") && !names.is_empty() {
            self.0.push(Pin::new("type", &name.to_string(), names));
        }
    }
}

impl Visit<'_> for Types {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if !is_for_tests(&module.attrs) {
            syn::visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_struct(&mut self, item: &syn::ItemStruct) {
        self.add(&item.ident, &item.attrs, fields(&item.fields, value(&item.attrs, "rename_all").as_deref()));
    }

    fn visit_item_enum(&mut self, item: &syn::ItemEnum) {
        let mut names = vec![];
        for variant in item.variants.iter().filter(|variant| !has_option(&variant.attrs, "skip")) {
            let rule =
                value(&variant.attrs, "rename_all").or_else(|| value(&item.attrs, "rename_all_fields"));
            let fields = fields(&variant.fields, rule.as_deref());
            if has_option(&item.attrs, "untagged") || has_option(&variant.attrs, "untagged") {
                names.extend(fields);
                continue;
            }
            let name =
                serialized(&variant.ident, &variant.attrs, value(&item.attrs, "rename_all").as_deref());
            names.extend(fields.iter().map(|field| format!("{name}.{field}")));
            names.push(name);
        }
        self.add(&item.ident, &item.attrs, names);
    }
}

fn fields(fields: &Fields, rule: Option<&str>) -> Vec<String> {
    let named =
        fields.iter().filter(|field| !["skip", "flatten"].iter().any(|key| has_option(&field.attrs, key)));
    named.filter_map(|field| Some(serialized(field.ident.as_ref()?, &field.attrs, rule))).collect()
}

/// The name after `rename`, or after the container's `rename_all`.
fn serialized(ident: &syn::Ident, attributes: &[Attribute], rule: Option<&str>) -> String {
    let name = ident.to_string().trim_start_matches("r#").to_owned();
    let mut snake = String::new();
    for c in name.chars() {
        snake.extend((c.is_uppercase() && !snake.is_empty()).then_some('_'));
        snake.push(c.to_ascii_lowercase());
    }
    value(attributes, "rename").map(|name| name.replace(' ', "%20")).unwrap_or_else(|| match rule {
        None => name,
        Some("lowercase") => name.to_lowercase(),
        Some("snake_case") => snake,
        Some("kebab-case") => snake.replace('_', "-"),
        Some("PascalCase") => camel_case(&snake),
        Some("camelCase") => name[..1].to_lowercase() + &camel_case(&snake)[1..],
        Some(rule) => panic!("{ident}: add `rename_all = {rule:?}` to {}", file!()),
    })
}

/// The comma-separated items of all attributes `#[name(...)]`.
fn options(attributes: &[Attribute], name: &str) -> Vec<Meta> {
    let named = attributes.iter().filter(|attribute| attribute.path().is_ident(name));
    named
        .flat_map(|it| it.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).unwrap())
        .collect()
}

fn has_option(attributes: &[Attribute], key: &str) -> bool {
    options(attributes, "serde").iter().any(|meta| meta.path().is_ident(key))
}

fn value(attributes: &[Attribute], key: &str) -> Option<String> {
    options(attributes, "serde").iter().find_map(|meta| match &meta.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) if meta.path().is_ident(key) => Some(text.value()),
        _ => None,
    })
}
