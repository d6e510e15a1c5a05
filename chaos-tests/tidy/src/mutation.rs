//! Only `apply` changes the replicated state. The compiler enforces that as long as no other module can reach a method that changes it.

use crate::imports::{is_within, module};
use crate::layers::{APPLY, STATE, owner_of_methods};
use crate::source::parse;
use syn::{ImplItem, ImplItemFn, Item, Visibility};

/// `settle` changes only what is derived, and `hide_console_text` a copy that goes to a tenant.
const MUTATORS_OF_STATE: [&str; 2] = ["settle", "hide_console_text"];

/// The methods of a file that let code outside `apply` change the state.
pub(crate) fn reachable_mutators(path: &str, text: &str) -> Vec<String> {
    let (is_of_state, is_of_apply) = (is_within(module(path), STATE), is_within(module(path), APPLY));
    if !is_of_state && !is_of_apply {
        return vec![];
    }

    let mut findings = vec![];
    for item in &parse(path, text).items {
        let (Item::Impl(block), Some(owner)) = (item, owner_of_methods(item)) else { continue };
        // A type with a lifetime borrows from the state, so it is none of its records.
        let is_record = block.generics.lifetimes().next().is_none();

        for method in block.items.iter().filter_map(mutator) {
            let name = method.sig.ident.to_string();
            let is_entrance = owner == "CommittedState" || (owner == "ClusterState" && name == "apply");
            let place =
                format!("{path}:{}: {owner}::{name} takes `&mut self`", method.sig.ident.span().start().line);

            if is_of_state && is_record && !MUTATORS_OF_STATE.contains(&name.as_str()) {
                findings.push(format!("{place}: move it to {APPLY}/"));
            } else if is_of_apply && !is_entrance && is_visible_outside_apply(path, &method.vis) {
                findings.push(format!("{place}: make it `pub(in crate::apply)`"));
            }
        }
    }
    findings
}

fn mutator(item: &ImplItem) -> Option<&ImplItemFn> {
    let ImplItem::Fn(method) = item else { return None };
    let receiver = method.sig.receiver()?;
    matches!(receiver.kind, syn::ReceiverKind::Reference(_, _, Some(_))).then_some(method)
}

fn is_visible_outside_apply(path: &str, visibility: &Visibility) -> bool {
    match visibility {
        Visibility::Inherited => false,
        Visibility::Public(_) => true,
        Visibility::Restricted(scope) if scope.path.is_ident("super") => module(path) == APPLY,
        Visibility::Restricted(scope) => !scope.path.segments.iter().any(|segment| segment.ident == "apply"),
    }
}
