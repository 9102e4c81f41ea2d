//! Tests with valid and invalid registration Secrets.

use super::*;

const GOOD: &str = "
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: 'https://192.0.2.1:6443', certificate-authority-data: Y2E=}}]
users: [{name: u, user: {token: very-secret}}]
contexts: [{name: x, context: {cluster: c, user: u}}]
current-context: x
";
const SERVER: &str = "server: 'https://192.0.2.1:6443'";
const USER: &str = "{token: very-secret}";

/// Returns a Secret as the API server writes it.
fn secret(name: &str, kubeconfig: &str) -> Vec<u8> {
    let data = ByteString(kubeconfig.as_bytes().to_vec());
    serde_json::to_vec(&serde_json::json!({
        "metadata": {"name": name, "labels": {LABEL: ""}, "resourceVersion": "7"},
        "data": {KUBECONFIG_KEY: data},
    }))
    .unwrap()
}

/// Returns `ok` or the error message, which must not contain any of the data.
fn result_of(kubeconfig: &str, local_servers: bool) -> String {
    match read("oslo", &secret("oslo", kubeconfig), local_servers) {
        Ok((name, registration)) => {
            assert_eq!((name.as_str(), registration.region), ("oslo", None));
            "ok".to_owned()
        }
        Err(problem) => {
            let shown = format!("{problem} {problem:?}");
            assert!(!shown.contains("secret") && !shown.contains("192.0.2.1"), "{shown}");
            assert!(SecretError::REASONS.contains(&problem.reason()));
            problem.to_string().replace("data.kubeconfig: ", "")
        }
    }
}

#[test]
fn only_harmless_kubeconfig_fields_are_accepted() {
    let user = |fields: &str| GOOD.replace(USER, &format!("{{token: very-secret, {fields}}}"));
    let cluster = |fields: &str| GOOD.replace(SERVER, &format!("{SERVER}, {fields}"));
    let of_user = |field: &str| format!("users[0].user.{field} is not allowed in a registration Secret");
    let of_cluster = |field: &str| format!("clusters[0].cluster.{field} is not allowed in a registration Secret");
    let missing = |field: &str| format!("{field} is missing or undefined");
    let cases: Vec<(String, String)> = vec![
        (GOOD.to_owned(), "ok".to_owned()),
        // Fields without influence on the connection.
        (user("extensions: []"), "ok".to_owned()),
        (cluster("insecure-skip-tls-verify: false, tls-server-name: api, disable-compression: true"), "ok".to_owned()),
        (cluster("proxy-url: '', certificate-authority: ''"), "ok".to_owned()),
        (format!("{GOOD}preferences: {{colors: true}}\n"), "ok".to_owned()),
        // Programs.
        (user("exec: {apiVersion: client.authentication.k8s.io/v1, command: /bin/sh}"), of_user("exec")),
        (user("auth-provider: {name: gcp, config: {cmd-path: /bin/sh}}"), of_user("auth-provider")),
        (user("auth-provider: {name: oidc, config: {}}"), of_user("auth-provider")),
        // Files.
        (user("tokenFile: /run/secrets/kubernetes.io/serviceaccount/token"), of_user("tokenFile")),
        (user("client-certificate: /a"), of_user("client-certificate")),
        (user("client-key: /a"), of_user("client-key")),
        (cluster("certificate-authority: /etc/passwd"), of_cluster("certificate-authority")),
        // Settings that weaken or bypass TLS.
        (cluster("insecure-skip-tls-verify: true"), of_cluster("insecure-skip-tls-verify")),
        (cluster("proxy-url: 'socks5://192.0.2.1:1080'"), of_cluster("proxy-url")),
        // Other identities.
        (user("username: a, password: very-secret"), of_user("username")),
        (user("password: very-secret"), of_user("password")),
        (user("as: system:admin"), of_user("as")),
        (user("as-uid: '1'"), of_user("as-uid")),
        (user("as-groups: ['system:masters']"), of_user("as-groups")),
        (user("as-user-extra: {a: [b]}"), of_user("as-user-extra")),
        // Entries that no context uses.
        (
            GOOD.replace("users: [", "users: [{name: other, user: {exec: {command: a}}}, "),
            "users[0].user.exec is not allowed in a registration Secret".to_owned(),
        ),
        (
            GOOD.replace(
                "clusters: [",
                "clusters: [{name: o, cluster: {server: 'https://a', proxy-url: 'http://b'}}, ",
            ),
            "clusters[0].cluster.proxy-url is not allowed in a registration Secret".to_owned(),
        ),
        (
            format!("{GOOD}---\nusers: [{{name: other, user: {{exec: {{command: a}}}}}}]\n"),
            "users[1].user.exec is not allowed in a registration Secret".to_owned(),
        ),
        // Missing parts.
        (String::new(), missing("current-context")),
        (GOOD.replace("current-context: x", ""), missing("current-context")),
        (GOOD.replace("current-context: x", "current-context: other"), missing("current-context")),
        (GOOD.replace("{cluster: c, user: u}", "{cluster: other, user: u}"), missing("the current context's cluster")),
        (GOOD.replace("{cluster: c, user: u}", "{cluster: c, user: other}"), missing("the current context's user")),
        (GOOD.replace("{cluster: c, user: u}", "{cluster: c}"), missing("the current context's user")),
        (GOOD.replace(&format!("{SERVER}, "), ""), missing("clusters[0].cluster.server")),
        // Invalid YAML or types.
        ("a: [very-secret".to_owned(), "data.kubeconfig is not a valid kubeconfig (line 1, column 4)".to_owned()),
        (
            "clusters: very-secret".to_owned(),
            "data.kubeconfig is not a valid kubeconfig (line 1, column 11)".to_owned(),
        ),
    ];
    let mut failures = Vec::new();
    for (kubeconfig, want) in &cases {
        let got = result_of(kubeconfig, false);
        if got != *want {
            failures.push(format!("{kubeconfig}\nwant {want}\ngot  {got}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn the_server_must_be_a_remote_https_url() {
    const NOT_A_URL: &str = "clusters[0].cluster.server is not an https:// URL with a host and an optional port";
    let with = |server: &str, local: bool| result_of(&GOOD.replace("https://192.0.2.1:6443", server), local);
    for good in [
        "https://192.0.2.1",
        "https://10.0.0.1:6443/",
        "https://[2001:db8::1]:6443",
        "https://api.example:6443/k8s/clusters/c-1",
        "https://xn--a.example",
        "https://localhost.example",
        "https://1password.example",
        "HTTPS://api.example",
        "https://[64:ff9b::192.0.2.1]",
    ] {
        assert_eq!(with(good, false), "ok", "{good}");
    }
    for local in [
        "https://127.0.0.1:6443",
        "https://127.9.9.9",
        "https://0.0.0.0",
        "https://0.1.2.3",
        "https://169.254.169.254",
        "https://224.0.0.1",
        "https://255.255.255.255",
        "https://[::1]:6443",
        "https://[::]",
        "https://[fe80::1]",
        "https://[ff02::1]",
        "https://[::ffff:127.0.0.1]",
        "https://[::127.0.0.1]",
        "https://[64:ff9b::127.0.0.1]",
        "https://localhost:6443",
        "https://LocalHost.",
        "https://a.localhost",
    ] {
        assert!(with(local, false).contains("; clusterSecrets.localServers: true allows it"), "{local}");
        assert_eq!(with(local, true), "ok", "{local}");
    }
    for bad in [
        "http://192.0.2.1:6443",
        "http://127.0.0.1:6443",
        "192.0.2.1:6443",
        "unix:///run/a",
        "/run/a",
        "https://",
        "https://very-secret@192.0.2.1",
        "https://192.0.2.1?very-secret",
        // Notations that the C library would accept as addresses.
        "https://127.1",
        "https://2130706433",
        "https://0x7f000001",
        "https://0177.0.0.1",
        "https://127.0.0.1.",
        "https://a.1",
        "https://a.0x7f",
        "https://[::1%25lo]",
    ] {
        for local in [false, true] {
            assert_eq!(with(bad, local), NOT_A_URL, "{bad}");
        }
    }
}

#[test]
fn name_region_and_data_of_the_secret_are_checked() {
    let object = |text: &str| read("oslo", text.as_bytes(), false).unwrap_err();
    assert_eq!(read("Oslo.example", &secret("a", GOOD), false), Err(SecretError::InvalidName));
    assert_eq!(read("a.b", &secret("a", GOOD), false), Err(SecretError::InvalidName));
    assert_eq!(object(r#"{"metadata": {"name": "oslo"}}"#), SecretError::NoKubeconfig);
    assert_eq!(object(r#"{"metadata": {}, "data": null}"#), SecretError::NoKubeconfig);
    assert_eq!(object(r#"{"metadata": {}, "data": {"config": "YQ=="}}"#), SecretError::NoKubeconfig);
    assert_eq!(object(r#"{"metadata": {}, "data": {"kubeconfig": "very-secret"}}"#), SecretError::InvalidObject);
    assert_eq!(object(r#"{"metadata": {}, "data": {"kubeconfig": {}}}"#), SecretError::InvalidObject);
    assert_eq!(object(r#"{"metadata": {}, "data": {"kubeconfig": "//8="}}"#), SecretError::InvalidKubeconfig(None));
    let long = format!("{GOOD}#{}", "x".repeat(MAX_KUBECONFIG_SIZE));
    assert_eq!(read("oslo", &secret("oslo", &long), false), Err(SecretError::KubeconfigTooLarge));
    let with_region = |region: &str| {
        let mut secret: serde_json::Value = serde_json::from_slice(&secret("oslo", GOOD)).unwrap();
        secret["metadata"]["annotations"] = serde_json::json!({REGION_ANNOTATION: region, "other": "x"});
        read("oslo", secret.to_string().as_bytes(), false)
    };
    let registration = with_region("eu-north-1").unwrap().1;
    assert_eq!(registration.region, Some(Region("eu-north-1".into())));
    assert_eq!(registration.labels, [(LABEL.to_owned(), String::new())].into());
    assert_eq!(with_region("-"), Err(SecretError::InvalidRegion));
    assert_eq!(with_region(""), Err(SecretError::InvalidRegion));
    let name_of = |text: Vec<u8>| signpost_kube::EncodedObject::Json(text.into()).name().map(|object| object.name);
    assert_eq!(name_of(secret("oslo", GOOD)).as_deref(), Some("oslo"));
    assert_eq!(name_of(b"{}".into()), None);
}

/// Equal credentials must compare equal, because a difference restarts the connection to the cluster.
#[test]
fn credentials_depend_only_on_the_used_fields() {
    let credentials = |text: &str| {
        read("oslo", &secret("oslo", text), false).unwrap().1.credentials.expect("a registration has credentials")
    };
    let good = credentials(GOOD);
    let with_more = GOOD.replace("users: [", "users: [{name: other, user: {token: x}}, ") + "preferences: {}\n";
    assert_eq!(credentials(&with_more), good);
    assert_ne!(credentials(&GOOD.replace("very-secret", "another")), good);
    let used: serde_json::Value = serde_json::from_str(good.kubeconfig()).unwrap();
    assert_eq!(used["users"][0]["user"], serde_json::json!({"token": "very-secret"}));
    let cluster = &used["clusters"][0]["cluster"];
    assert_eq!(*cluster, serde_json::json!({"server": "https://192.0.2.1:6443", "certificate-authority-data": "Y2E="}));
    assert_eq!(format!("{good:?}"), "Credentials");
}
