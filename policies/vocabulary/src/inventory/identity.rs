//! A machine's identity, and the check that a BMC belongs to a node.
//!
//! Why it exists: the fence and `hactl node power` must compare identities in the same way. What it never does: query a BMC; the caller
//! passes in what the BMC reported.

use crate::control::effect::Refusal;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The values that uniquely identify a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// System GUID as 32 hexadecimal digits, in any byte order that BMCs use. If set, the BMC must report it before any power-off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// The serial number printed on the machine. An operator must type it to confirm a dangerous command. It is not compared with the BMC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
}

impl Identity {
    /// True if nothing is known to compare with.
    pub fn is_empty(&self) -> bool {
        self.guid.is_none() && self.serial.is_none()
    }

    /// Checks that a BMC that reports the identity `found` belongs to this node.
    ///
    /// GUIDs match in any byte order that BMCs use: unchanged; fully reversed, as IPMI sends a UUID (IPMI 2.0 §20.8); or with the first
    /// three fields reversed, as SMBIOS stores it (DSP0134 7.2.1), which BMCs pass on over either protocol.
    ///
    /// # Errors
    /// [`Refusal::WrongIdentity`], also if the BMC reports no GUID.
    pub fn verify(&self, found: &Identity) -> Result<(), Refusal> {
        let Some(expected) = &self.guid else { return Ok(()) };
        match &found.guid {
            Some(guid) if guid_orders(guid).contains(&expected.to_ascii_lowercase()) => Ok(()),
            other => Err(Refusal::WrongIdentity {
                expected: expected.clone(),
                found: other.clone().unwrap_or_else(|| "none".to_owned()),
            }),
        }
    }
}

/// Returns the GUID in each byte order, in lower case.
pub fn guid_orders(guid: &str) -> [String; 3] {
    let digits: Vec<char> = guid.to_ascii_lowercase().chars().collect();
    let bytes: Vec<&[char]> = digits.chunks(2).collect();
    let reversed: Vec<&[char]> = bytes.iter().rev().copied().collect();
    let mut fields = bytes.clone();
    for (from, to) in [(0, 4), (4, 6), (6, 8)] {
        if let Some(field) = fields.get_mut(from..to) {
            field.reverse();
        }
    }
    [bytes, reversed, fields].map(|bytes| {
        let mut text = String::with_capacity(guid.len());
        text.extend(bytes.into_iter().flatten());
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(guid: Option<&str>) -> Identity {
        Identity { guid: guid.map(str::to_owned), ..Identity::default() }
    }

    #[test]
    fn a_guid_is_the_same_in_each_order_in_which_bmcs_write_it() {
        let uuid = "00112233445566778899aabbccddeeff";
        let reversed = "ffeeddccbbaa99887766554433221100";
        let fields = "33221100554477668899aabbccddeeff";
        for found in [uuid, reversed, fields, "00112233445566778899AABBCCDDEEFF"] {
            assert_eq!(of(Some(uuid)).verify(&of(Some(found))), Ok(()), "{found}");
        }
        for other in
            [None, Some(""), Some("00112233445566778899aabbccddee"), Some("11002233445566778899aabbccddeeff")]
        {
            let refused = of(Some(uuid)).verify(&of(other)).unwrap_err();
            assert!(matches!(refused, Refusal::WrongIdentity { .. }), "{other:?}");
        }
        assert_eq!(of(None).verify(&of(None)), Ok(()), "nothing to compare with");
    }
}
