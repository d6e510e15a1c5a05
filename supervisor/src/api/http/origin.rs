//! CSRF protection: a browser may make changes only with a same-origin JSON request.
//!
//! Browsers attach their cookie or client certificate to requests triggered by other sites. Other clients send neither `Origin` nor
//! `Sec-Fetch-Site`, and are never refused here.

use axum::extract::Request;
use ha_api::{ErrorCode, Problem};

pub(crate) fn check(request: &Request) -> Result<(), Problem> {
    let text = |name: &str| request.headers().get(name).map(|value| value.to_str().unwrap_or_default());
    let host = request.uri().authority().map(|it| it.as_str()).or(text("host"));
    let is_same_origin = match (text("sec-fetch-site"), text("origin")) {
        _ if request.method().is_safe() => return Ok(()),
        (None, None) => return Ok(()),
        // `Sec-Fetch-Site` takes precedence, because a proxy may have rewritten the host.
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => host.is_some() && origin.strip_prefix("https://") == host,
    };
    let kind = text("content-type").and_then(|kind| kind.split(';').next());
    let is_json = kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"));
    let (error, hint) = match (is_same_origin, is_json) {
        (true, true) => return Ok(()),
        (false, _) => {
            ("this request comes from another site", "use the web console at its own address, or hactl")
        }
        (true, false) => ("a browser must send changes as JSON", "set `Content-Type: application/json`"),
    };
    Err(Problem::new(ErrorCode::NotAllowed, format!("{error}; nothing was changed"), hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;

    #[test]
    fn browsers_change_only_with_json_from_the_same_origin_and_programs_as_they_like() {
        let (json, form) =
            (("content-type", "Application/JSON; charset=utf-8"), ("content-type", "text/plain"));
        let (site, origin) = (|it| ("sec-fetch-site", it), |it| ("origin", it));
        for (method, headers, passes) in [
            ("POST", vec![], true),
            ("POST", vec![form], true),
            ("GET", vec![site("cross-site")], true),
            ("POST", vec![site("same-origin"), json], true),
            ("PUT", vec![origin("https://ha:7443"), json], true),
            ("POST", vec![site("same-origin"), form], false),
            ("DELETE", vec![site("same-origin")], false),
            ("POST", vec![site("same-origin"), ("content-type", "text/plain; application/json")], false),
            ("POST", vec![site("same-site"), json], false),
            ("POST", vec![site("cross-site"), origin("https://ha:7443"), json], false),
            ("POST", vec![origin("https://ha:8443"), json], false),
            ("POST", vec![origin("http://ha:7443"), json], false),
            ("POST", vec![origin("null"), json], false),
        ] {
            let request = Request::builder().method(method).uri("/v1/arm").header("host", "ha:7443");
            let request =
                headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            assert_eq!(check(&request.body(Body::empty()).unwrap()).is_ok(), passes, "{method} {headers:?}");
        }
    }
}
