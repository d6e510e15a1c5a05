//! Reads JSON that a client or a user wrote. An error names the key, and the key that was probably meant.

use ha_api::Problem;
use ha_api::base::document;
use policies::util::text::shortened;
use serde::de::DeserializeOwned;

/// Maximum length of a key path in an error message.
const KEY_BYTES_MAX: usize = 200;

pub(crate) fn read_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let read = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        let key = error.path().to_string();
        bad_body(&format!("key {}: ", shortened(&key, KEY_BYTES_MAX)), &error.into_inner())
    })?;
    json.end().map(|()| read).map_err(|error| bad_body("", &error))
}

fn bad_body(key: &str, error: &serde_json::Error) -> Problem {
    let message = shortened(&error.to_string(), document::MESSAGE_BYTES_MAX).into_owned();
    let suggestion = document::unknown_key(&message)
        .and_then(|unknown| document::nearest(unknown, document::expected_keys(&message)));
    let hint = match suggestion {
        Some(suggestion) => format!("did you mean `{suggestion}`? Nothing was changed"),
        None => "/openapi.json describes the body; nothing was changed".to_owned(),
    };
    Problem::bad_request(format!("{key}{message}"), hint)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_api::ErrorCode;
    use ha_api::types::{ApplyRequest, ReasonRequest};
    use proptest::prelude::*;

    #[test]
    fn a_bad_body_names_the_key() {
        let problem = read_json::<ReasonRequest>(br#"{"raeson":"x"}"#).unwrap_err();
        assert!(problem.error.contains("unknown field `raeson`"), "{problem:?}");
        assert!(problem.hint.starts_with("did you mean `reason`?"), "{problem:?}");
        let problem = read_json::<ApplyRequest>(br#"{"node":[{"name":"n1"},{"name":"N 2"}]}"#).unwrap_err();
        assert!(problem.error.starts_with("key node[1].name: "), "{problem:?}");
        assert!(read_json::<ReasonRequest>(br#"{"reason":"x"} more"#).is_err());
        assert_eq!(problem.code, ErrorCode::BadRequest);
    }

    #[test]
    fn an_error_quotes_little_of_a_long_body() {
        let (a, b) = ("a".repeat(100_000), "b".repeat(100_000));
        for body in [
            format!(r#"{{"{a}, expected `{b}":1}}"#),
            format!(r#"{{"a`, expected {}":1}}"#, "`a` ".repeat(100_000)),
            format!(r#"{{"node":"{a}"}}"#),
        ] {
            let Problem { error, hint, .. } = read_json::<ApplyRequest>(body.as_bytes()).unwrap_err();
            assert!(error.len() < 1500 && hint.starts_with("/openapi.json"), "{error}: {hint}");
        }
    }

    proptest! {
        #[test]
        fn any_body_is_read_or_refused(body in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Err(problem) = read_json::<ApplyRequest>(&body) {
                prop_assert_eq!(problem.code, ErrorCode::BadRequest);
            }
        }

        #[test]
        fn any_json_is_read_or_refused(key in "[a-z_]{0,12}", text in "\\PC{0,60}", deep in 0usize..300) {
            let nested = format!("{}{}", "[".repeat(deep), "]".repeat(deep));
            let value = serde_json::json!({ "node": [{ "name": text, key: text }] }).to_string();
            for body in [nested, value] {
                if let Err(problem) = read_json::<ApplyRequest>(body.as_bytes()) {
                    prop_assert_eq!(problem.code, ErrorCode::BadRequest);
                }
            }
        }
    }
}
