//! A test waits for a condition, never for a time.

use crate::source::{before_tests, is, is_test_file, tokens};
use proc_macro2::{Delimiter, TokenTree};

/// The functions that pause between two looks, with their files. The agent and `transport` do not use `test-support`, so each has its own.
const WAIT_HELPERS: [(&str, &str); 4] = [
    ("chaos-tests/support/src/wait.rs", "until_every"),
    ("chaos-tests/support/src/wait.rs", "comes_true_blocking"),
    ("agent/tests/all/real/isolation.rs", "until"),
    ("fencing/transport/src/program.rs", "until"),
];

/// How an emulated device or link takes its time: it answers late, or not before its caller has given up.
const DEVICE_DELAYS: [&str; 3] = ["sleep(delay)", "sleep_until(arrival)", "sleep_until(deadline)"];

pub(crate) fn in_tests(path: &str, text: &str) -> Vec<String> {
    if !text.contains("sleep") {
        return vec![];
    }

    let tests = if is_test_file(path) { text } else { &text[before_tests(text).len()..] };
    let mut sleepers = vec![];
    find_sleepers(&tokens(tests), "", &mut sleepers);

    sleepers.retain(|function| !WAIT_HELPERS.contains(&(path, function)));
    sleepers
        .iter()
        .map(|function| format!("{path}: {function} sleeps; wait with `test_support::wait::until`"))
        .collect()
}

/// Adds the name of the function around each sleep. Tokens show those in macro calls too.
fn find_sleepers(tokens: &[TokenTree], outer_function: &str, sleepers: &mut Vec<String>) {
    // The function whose signature has begun.
    let mut declared = None;

    for (at, token) in tokens.iter().enumerate() {
        match (&tokens[..at], token) {
            ([.., keyword], TokenTree::Ident(name)) if is(keyword, "fn") => declared = Some(name.to_string()),
            (_, TokenTree::Group(body)) if body.delimiter() == Delimiter::Brace => {
                let function = declared.take().unwrap_or_else(|| outer_function.to_owned());
                find_sleepers(&Vec::from_iter(body.stream()), &function, sleepers);
            }
            ([.., callee], TokenTree::Group(arguments))
                if is(callee, "sleep") || is(callee, "sleep_until") =>
            {
                let call = format!("{callee}({})", arguments.stream());
                if !DEVICE_DELAYS.contains(&call.as_str()) {
                    sleepers.push(outer_function.to_owned());
                }
            }
            (_, TokenTree::Group(group)) => {
                find_sleepers(&Vec::from_iter(group.stream()), outer_function, sleepers);
            }
            (_, _) => {}
        }
    }
}
