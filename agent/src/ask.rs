//! What the arguments of the agent's process ask for.

use std::path::PathBuf;
use vocabulary::LastGasp;

pub const HELP: &str = "\
Heartbeats of this node for the failover supervisor.

Usage:
  ha-agent run --config FILE               send heartbeats until a signal comes
                                           SIGTERM, SIGINT: say farewell, end; SIGHUP: end without a word
  ha-agent spare --config FILE             the same as a hot spare: wait for an instance, load its kernel, and go on
                                           into it (kexec) when the cluster says so; needs boot_services in FILE
  ha-agent gasp --panic --config FILE      say once that the kernel panicked (for a crash kernel's hook)
  ha-agent gasp --shutdown --config FILE   say once that the system is shutting down
  ha-agent check --config FILE             check the configuration and its watchdog devices, send nothing
  ha-agent inventory                       print this node's hardware as a [node.capabilities] table
  ha-agent --help | --version
";

#[derive(Debug, PartialEq, Eq)]
pub enum Ask {
    Help,
    Version,
    Run(PathBuf),
    Spare(PathBuf),
    Gasp(LastGasp, PathBuf),
    Check(PathBuf),
    Inventory,
}

impl Ask {
    /// # Errors
    /// What is wrong with them, for whoever wrote them.
    pub fn parse(arguments: &[String]) -> Result<Ask, String> {
        let (mut verb, mut file, mut gasp) = (None, None, None);
        let mut rest = arguments.iter().map(String::as_str);
        while let Some(argument) = rest.next() {
            match argument {
                "--help" | "-h" | "help" => return Ok(Ask::Help),
                "--version" | "-V" => return Ok(Ask::Version),
                "--config" => file = Some(PathBuf::from(rest.next().ok_or("--config needs a file")?)),
                "--panic" => gasp = Some(LastGasp::Panic),
                "--shutdown" => gasp = Some(LastGasp::Shutdown),
                "run" | "spare" | "gasp" | "check" | "inventory" if verb.is_none() => verb = Some(argument),
                unknown => return Err(format!("unknown argument {unknown:?}")),
            }
        }
        let verb = verb.ok_or("say what to do: run, spare, gasp, check or inventory")?;
        if verb == "inventory" {
            let alone = file.is_none() && gasp.is_none();
            return if alone { Ok(Ask::Inventory) } else { Err("inventory takes no other arguments".into()) };
        }
        let file = file.ok_or_else(|| format!("{verb} needs --config FILE"))?;
        match (verb, gasp) {
            ("run", None) => Ok(Ask::Run(file)),
            ("spare", None) => Ok(Ask::Spare(file)),
            ("check", None) => Ok(Ask::Check(file)),
            ("gasp", Some(why)) => Ok(Ask::Gasp(why, file)),
            ("gasp", None) => Err("gasp needs --panic or --shutdown".into()),
            (verb, _) => Err(format!("{verb} takes no --panic or --shutdown")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(line: &str) -> Result<Ask, String> {
        Ask::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn arguments_are_read_in_any_order() {
        assert_eq!(ask("run --config /c"), Ok(Ask::Run("/c".into())));
        assert_eq!(ask("--config /c gasp --panic"), Ok(Ask::Gasp(LastGasp::Panic, "/c".into())));
        assert_eq!(ask("gasp --shutdown --config /c"), Ok(Ask::Gasp(LastGasp::Shutdown, "/c".into())));
        assert_eq!(ask("check --config /c"), Ok(Ask::Check("/c".into())));
        assert_eq!(ask("spare --config /c"), Ok(Ask::Spare("/c".into())));
        assert_eq!(ask("inventory"), Ok(Ask::Inventory));
        assert_eq!(ask("run --help"), Ok(Ask::Help));
        assert_eq!(ask("--version"), Ok(Ask::Version));
    }

    #[test]
    fn what_is_not_understood_is_named() {
        for (line, expected) in [
            ("", "say what to do"),
            ("run", "run needs --config FILE"),
            ("run --config", "--config needs a file"),
            ("run --conf /c", "\"--conf\""),
            ("run check --config /c", "\"check\""),
            ("gasp --config /c", "gasp needs --panic or --shutdown"),
            ("run --panic --config /c", "run takes no --panic"),
            ("inventory --config /c", "inventory takes no other"),
        ] {
            let error = ask(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
