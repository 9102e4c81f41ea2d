//! Status page: one HTML document without external resources. Its Content-Security-Policy allows only its own
//! script and style.

use std::sync::LazyLock;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

const STYLE: &str = include_str!("page/page.css");

/// Script of the page, joined from one file for each topic. The files share one scope. A file's top-level statements can
/// use the constants and classes of earlier files only, so `start.js` is last.
const SCRIPT: &str = concat!(
    "'use strict';\n",
    include_str!("page/script/dom.js"),
    include_str!("page/script/format.js"),
    include_str!("page/script/states.js"),
    include_str!("page/script/announcements.js"),
    include_str!("page/script/url.js"),
    include_str!("page/script/requests.js"),
    include_str!("page/script/status.js"),
    include_str!("page/script/zones.js"),
    include_str!("page/script/federation.js"),
    include_str!("page/script/traffic.js"),
    include_str!("page/script/map.js"),
    include_str!("page/script/services.js"),
    include_str!("page/script/service_details.js"),
    include_str!("page/script/explanation.js"),
    include_str!("page/script/explain_form.js"),
    include_str!("page/script/input.js"),
    include_str!("page/script/theme.js"),
    include_str!("page/script/start.js"),
);

/// Three pieces of the status page's HTML: before the inline CSS, between the CSS and the script, and after the script.
///
/// The first two must not end with a newline, which would change the Content-Security-Policy hash of the CSS or script.
const FRAME: [&str; 3] =
    [include_str!("page/head.html"), include_str!("page/body.html"), include_str!("page/end.html")];

static DOCUMENT: LazyLock<String> = LazyLock::new(|| [FRAME[0], STYLE, FRAME[1], SCRIPT, FRAME[2]].concat());

/// Content-Security-Policy header that allows the page's inline script and style by their hashes. It is a second line of
/// defence: the page inserts all data as text, so markup from a cluster is not interpreted.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; img-src data:; base-uri 'none'; form-action \
         'none'; frame-ancestors 'none'",
        sha256_base64(SCRIPT),
        sha256_base64(STYLE)
    )
});

fn sha256_base64(text: &str) -> String {
    STANDARD.encode(digest(&SHA256, text.as_bytes()))
}

pub async fn show() -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY.as_str()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, DOCUMENT.as_str()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With a second style or script tag, the browser would compute a hash that `POLICY` does not contain.
    #[test]
    fn the_document_has_one_style_and_one_script() {
        for tag in ["<style", "</style", "<script", "</script"] {
            assert_eq!(DOCUMENT.matches(tag).count(), 1, "{tag}");
        }
        assert!(FRAME[0].ends_with("<style>") && FRAME[1].starts_with("</style>"));
        assert!(FRAME[1].ends_with("<script>") && FRAME[2].starts_with("</script>"));
        assert!(
            !DOCUMENT.contains(" style=") && !DOCUMENT.contains(" onclick="),
            "the policy blocks inline attributes"
        );
    }
}
