use serde_json::json;

use super::*;

/// Returns the name that stands for a failure in `responses.txt`.
fn name(failure: &Failure) -> String {
    match failure {
        Failure::Rejected { reason, .. } => reason.to_string(),
        Failure::Unreachable(_) => "Unreachable".to_string(),
        Failure::NodePort(_) => "NodePort".to_string(),
        Failure::Exists
        | Failure::Stale
        | Failure::NoNamespace
        | Failure::NamespaceTerminating
        | Failure::Throttled => format!("{failure:?}"),
    }
}

#[test]
fn responses_of_api_servers_have_a_meaning() {
    for line in include_str!("responses.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut message = line;
        let [expected, request, code, reason, kind, cause] = std::array::from_fn(|_| {
            let (column, rest) = message.split_once(' ').unwrap();
            message = rest.trim_start();
            if column == "-" { "" } else { column }
        });
        let status = json!({
            "code": code.parse::<u16>().unwrap(),
            "reason": reason,
            "message": message,
            "details": {"kind": kind, "causes": [{"reason": cause, "field": cause}]},
        });
        let operation = if request == "create" { Operation::Create } else { Operation::Change };
        let failure = classify_status(&serde_json::from_value(status).unwrap(), operation);
        assert_eq!(name(&failure), expected, "{line}");
    }
}

#[test]
fn responses_of_other_servers_mean_unreachable() {
    for (code, page) in [(403, "<html>Blocked</html>"), (404, "404 page not found"), (409, ""), (502, "Bad Gateway")] {
        // `kube::Client` represents such responses like this.
        let status = Status::failure(page, "Failed to parse error data").with_code(code);
        for operation in [Operation::Create, Operation::Change] {
            let expected = Failure::Unreachable(format!("unexpected response {code}: {page}"));
            assert_eq!(classify_status(&status, operation), expected);
        }
        assert!(!is_missing(&kube::Error::Api(status.boxed())));
    }
}

#[test]
fn long_messages_are_cut_between_characters() {
    assert_eq!(shorten(&"x".repeat(MAX_MESSAGE)), "x".repeat(MAX_MESSAGE));
    for prefix in ["", "x", "xx"] {
        let short = shorten(&format!("{prefix}{}", "€".repeat(MAX_MESSAGE)));
        assert!(short.len() <= MAX_MESSAGE && short.contains("€...€"), "{short}");
    }
}
