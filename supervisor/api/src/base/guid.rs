//! Normalizes GUIDs as people and tools write them. The replicated state accepts only 32 lower-case hexadecimal digits.

/// Firmware defaults that many machines share: unset (SMBIOS, DSP0134 7.2.1), and a common factory value.
const PLACEHOLDERS: [&str; 3] = [
    "00000000000000000000000000000000",
    "ffffffffffffffffffffffffffffffff",
    "03000200040005000006000700080009",
];

/// Accepts the output of `ipmitool mc guid`, `ipmitool raw` and `dmidecode`. Returns other text unchanged, so that an error can quote
/// it.
pub fn normalize(text: &str) -> String {
    let digits = text.trim().replace(['-', '{', '}', ' '], "").to_ascii_lowercase();
    if digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        digits
    } else {
        text.to_owned()
    }
}

/// Whether a normalized GUID can identify a machine.
pub fn is_unique(guid: &str) -> bool {
    !policies::guid_orders(guid).iter().any(|order| PLACEHOLDERS.contains(&order.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_notations_mean_the_same() {
        for text in [
            "4C4C4544-0039-5710-8052-B4C04F384833",
            "{4c4c4544-0039-5710-8052-b4c04f384833}",
            " 4c 4c 45 44 00 39 57 10 80 52 b4 c0 4f 38 48 33\n",
        ] {
            assert_eq!(normalize(text), "4c4c4544003957108052b4c04f384833");
            assert!(is_unique(&normalize(text)));
        }
        assert_eq!(normalize("Not-Set"), "Not-Set");
        assert!(!is_unique(&normalize("00020003-0004-0005-0006-000700080009")));
    }
}
