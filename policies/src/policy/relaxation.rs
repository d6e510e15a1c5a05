//! The preferences that a policy drops when no spare fits.
//!
//! A spare in another rack is better than one in the same rack, which is better than none. The instance's own requirements are never
//! relaxed.

use serde::{Deserialize, Serialize};
use std::fmt;
use vocabulary::schema_as;

/// A key of `[spares]` that is a preference rather than a requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Relaxation {
    /// `strikes_max`: accept hardware that has failed repeatedly.
    Strikes,
    /// `labels`: accept a spare from another pool.
    Labels,
    /// `differs_in`: accept a spare in the same failure domain.
    DiffersIn,
}

schema_as!(Relaxation, String);

const NAMES: [(Relaxation, &str); 3] =
    [(Relaxation::Strikes, "strikes"), (Relaxation::Labels, "labels"), (Relaxation::DiffersIn, "differs_in")];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a rule that can be given up; did you mean {nearest:?}?")]
pub struct BadRelaxation {
    text: String,
    nearest: String,
}

impl TryFrom<String> for Relaxation {
    type Error = BadRelaxation;
    fn try_from(text: String) -> Result<Self, BadRelaxation> {
        let found = NAMES.iter().find(|(_, word)| *word == text);
        found.map(|(relaxation, _)| *relaxation).ok_or_else(|| {
            let nearest = crate::util::text::most_like(&text, NAMES.iter().map(|(_, word)| *word));
            let nearest = nearest.unwrap_or_default().to_owned();
            BadRelaxation { text: text.chars().take(80).collect(), nearest }
        })
    }
}
impl From<Relaxation> for String {
    fn from(relaxation: Relaxation) -> String {
        relaxation.to_string()
    }
}
impl fmt::Display for Relaxation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Relaxation::Strikes => "strikes",
            Relaxation::Labels => "labels",
            Relaxation::DiffersIn => "differs_in",
        })
    }
}

/// Formats relaxations as a list: `strikes, differs_in`.
pub fn format_relaxations(relaxations: &[Relaxation]) -> String {
    relaxations.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Command;
    use crate::policy::Policy;
    use crate::query::preview::tests::{LATER, commit, decided, gates, with_failed_node};

    #[test]
    fn each_is_written_as_it_is_read() {
        for (_, word) in NAMES {
            assert_eq!(Relaxation::try_from(word.to_owned()).unwrap().to_string(), word);
        }
    }

    #[test]
    fn a_decision_that_gave_something_up_says_so() {
        let text = "[[node]]\nname = \"s2\"\ndomains = { rack = \"r1\" }\nports = [{ provider = \"sw\", port = \"s2\" }]\n\
                    [[node.fencing]]\ndriver = \"ipmi\"\naddress = \"s2:623\"\nuser = \"u\"\npassword = \"sealed\"\n";
        let mut engine =
            with_failed_node(&[("spares.differs_in", "rack"), ("spares.give_up", "labels,differs_in")]);
        commit(&mut engine, Command::ApplyInventory(Box::new(toml::from_str(text).unwrap())));
        let findings = gates(&engine, LATER);
        assert_eq!(findings, ["wishes: no spare fits without giving up differs_in"]);
        let others = decided(&engine, LATER).unwrap().runners_up;
        let also = "fits, but shares 1 failure domain with n1, giving up differs_in";
        assert_eq!(others, [("s2".parse().unwrap(), also.to_owned())]);
        let text = text.replace("r1", "r2");
        commit(&mut engine, Command::ApplyInventory(Box::new(toml::from_str(&text).unwrap())));
        assert_eq!(gates(&engine, LATER), [""; 0], "one fits");
    }

    #[test]
    fn what_cannot_be_given_up_or_is_given_up_twice_is_refused() {
        let policy = Policy::presets().remove(1).1;
        let why = |value: &str| policy.with([("spares.give_up", value)]).unwrap_err().to_string();
        assert!(
            why("difers_in")
                .contains("\"difers_in\" is not a rule that can be given up; did you mean \"differs_in\"?")
        );
        assert_eq!(why("labels,strikes,labels"), "spares.give_up: labels is listed twice");
    }
}
