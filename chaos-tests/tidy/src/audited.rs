//! The code that decides on a fence, or on who may see and order what, must be easy to audit: short functions, simple conditions.

use crate::imports::{is_within, module};
use crate::source::{is_for_tests, is_test_file, parse};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Block, Expr, Signature, Stmt};

/// Each is audited with all its submodules, so a new file is audited from the start.
pub(crate) const MODULES: &[&str] = &[
    "policies/src/model/plan",
    "policies/src/model/waiting/properties",
    "policies/src/state/dependencies",
    "policies/src/state/instance/approval",
    "policies/src/state/instance/disk_copy",
    "policies/src/state/instance/replication",
    "policies/src/state/orders",
    "policies/src/state/steps",
    "policies/src/detect",
    "policies/src/preflight",
    "policies/src/rules",
    "policies/src/apply/failover",
    "policies/src/apply/ledger",
    "policies/src/apply/nodes",
    "policies/src/apply/orders",
    "policies/src/planner",
    "policies/src/engine/lead",
    "policies/src/engine/services",
    "policies/src/query/coverage",
    "policies/src/query/order_status",
    "supervisor/src/daemon",
    "supervisor/src/api/http/tenant",
];

/// From `fn` to the closing brace.
pub(crate) const FUNCTION_LINES_MAX: usize = 60;
/// `&&` and `||` in one expression.
const OPERATORS_MAX: usize = 3;

/// True for a file of the module or of its submodules, other than tests.
pub(crate) fn is_part_of(path: &str, audited: &str) -> bool {
    is_within(module(path), audited) && !is_test_file(path)
}

pub(crate) fn hard_to_audit(path: &str, text: &str) -> Vec<String> {
    let mut audit = Audit { path, findings: vec![] };
    audit.visit_file(&parse(path, text));
    audit.findings
}

struct Audit<'a> {
    path: &'a str,
    findings: Vec<String>,
}

impl Audit<'_> {
    fn measure(&mut self, signature: &Signature, body: &Block) {
        let (path, name) = (self.path, &signature.ident);
        let first = name.span().start().line;
        let lines = body.brace_token.span.close().end().line - first + 1;

        if lines > FUNCTION_LINES_MAX && !is_table(body) {
            self.findings
                .push(format!("{path}:{first}: {name} has {lines} lines, at most {FUNCTION_LINES_MAX}"));
        }
    }
}

impl Visit<'_> for Audit<'_> {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if !is_for_tests(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        self.measure(&function.sig, &function.block);
        visit::visit_item_fn(self, function);
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        self.measure(&method.sig, &method.block);
        visit::visit_impl_item_fn(self, method);
    }

    fn visit_expr(&mut self, expression: &Expr) {
        let operands = operands(expression);
        let operators = operands.len() - 1;
        if operators > OPERATORS_MAX {
            let place = format!("{}:{}", self.path, expression.span().start().line);
            self.findings.push(format!(
                "{place}: a condition has {operators} operators, at most {OPERATORS_MAX}: name its parts"
            ));
        }

        for operand in operands {
            visit::visit_expr(self, operand);
        }
    }
}

/// What `&&` and `||` join in an expression, through parentheses and `!`.
fn operands(expression: &Expr) -> Vec<&Expr> {
    match expression {
        Expr::Binary(it) if matches!(it.op, BinOp::And(_) | BinOp::Or(_)) => {
            [operands(&it.left), operands(&it.right)].concat()
        }
        Expr::Paren(it) => operands(&it.expr),
        Expr::Unary(it) => operands(&it.expr),
        _ => vec![expression],
    }
}

/// True for a body that is one `match` whose arms are one expression each, and do not branch again.
fn is_table(body: &Block) -> bool {
    let Some(Expr::Match(table)) = only_expression(body) else { return false };
    table.arms.iter().all(|arm| is_flat(&arm.body))
}

fn is_flat(expression: &Expr) -> bool {
    match expression {
        Expr::Block(it) => only_expression(&it.block).is_some_and(is_flat),
        Expr::If(_) | Expr::Match(_) | Expr::ForLoop(_) | Expr::While(_) | Expr::Loop(_) => false,
        _ => true,
    }
}

fn only_expression(block: &Block) -> Option<&Expr> {
    let statements =
        Vec::from_iter(block.stmts.iter().filter(|it| !matches!(it, Stmt::Item(syn::Item::Use(_)))));
    if let [Stmt::Expr(expression, _)] = statements[..] { Some(expression) } else { None }
}
