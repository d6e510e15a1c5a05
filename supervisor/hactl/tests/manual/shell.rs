//! Splits a line of shell into its simple commands, as far as the pages need it. Nothing is expanded or run.

/// Words that run the command after them, each with its options that take a value, and the number of operands before the command.
const WRAPPERS: [(&str, &[&str], usize); 15] = [
    ("sudo", &["-u", "-g"], 0),
    ("ssh", &["-l", "-p", "-i", "-o"], 1),
    ("timeout", &[], 1),
    ("watch", &["-n"], 0),
    ("xargs", &["-n", "-I"], 0),
    ("unshare", &[], 0),
    ("sh", &[], 0),
    ("env", &[], 0),
    ("exec", &[], 0),
    ("if", &[], 0),
    ("then", &[], 0),
    ("while", &[], 0),
    ("until", &[], 0),
    ("do", &[], 0),
    ("!", &[], 0),
];

/// The command after a prompt such as `$ `, `# ` or `node-1# `.
pub(super) fn after_prompt(line: &str) -> Option<&str> {
    let (prompt, command) = line.split_once(' ')?;
    let host = prompt.strip_suffix(['$', '#'])?;
    host.chars().all(|c| c.is_ascii_alphanumeric() || "-@:~".contains(c)).then_some(command)
}

/// The words of each command in the line, without redirections, assignments and wrappers. `None` if a quote is not closed.
pub(super) fn commands(line: &str) -> Option<Vec<Vec<String>>> {
    let mut found = vec![];
    for part in parts(line) {
        found.extend(unwrapped(&shlex::split(&part)?)?);
    }
    Some(found)
}

/// Cuts the line at unquoted operators, and drops its comment and redirections. A command substitution is a part of its own.
fn parts(line: &str) -> Vec<String> {
    let (mut done, mut outer, mut part) = (vec![], vec![], String::new());
    let (mut chars, mut quote) = (line.chars().peekable(), None);
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None | Some('"'), '\\') => part.extend([c].into_iter().chain(chars.next())),
            (None | Some('"'), '$') | (None, '<') if chars.next_if_eq(&'(').is_some() => {
                outer.push((std::mem::take(&mut part) + "OUTPUT", quote.take()));
            }
            (None, ')') if !outer.is_empty() => {
                done.push(part);
                (part, quote) = outer.pop().unwrap();
            }
            (None, '|' | '&' | ';' | '(' | ')') => done.push(std::mem::take(&mut part)),
            (None, '#') if part.is_empty() || part.ends_with(' ') => break,
            (None, '<' | '>') => {
                part.truncate(part.strip_suffix(" 2").map_or(part.len(), str::len));
                while chars.next_if(|c| "<>& ".contains(*c)).is_some() {}
                while chars.next_if(|c| !" |&;)".contains(*c)).is_some() {}
            }
            (None, '\'' | '"') => {
                quote = Some(c);
                part.push(c);
            }
            _ => {
                quote = quote.filter(|quote| *quote != c);
                part.push(c);
            }
        }
    }
    done.push(part);
    done
}

fn unwrapped(words: &[String]) -> Option<Vec<Vec<String>>> {
    let Some((first, mut rest)) = words.split_first() else { return Some(vec![]) };
    if first.contains('=') {
        return unwrapped(rest);
    }
    let Some((_, with_value, operands)) = WRAPPERS.iter().find(|(name, ..)| name == first) else {
        return Some(vec![words.to_vec()]);
    };
    while let Some(option) = rest.first().filter(|word| word.starts_with('-')) {
        rest = rest.get(1 + usize::from(with_value.contains(&option.as_str()))..).unwrap_or_default();
    }
    match rest.get(*operands..).unwrap_or_default() {
        [line] => commands(line),
        words => unwrapped(words),
    }
}
