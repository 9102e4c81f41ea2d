//! Signed zones in the running program: key files and floods.

use std::fs;

use signpost_testkit::client::DnsClient;
use signpost_testkit::demo::DEADLINE;
use signpost_testkit::fixtures::signed_zone::{ds_record, keys, signed_setup};
use signpost_testkit::signpost::{Signpost, ZONE, http_get, metric};
use signpost_testkit::{check_equal, wait_for};

/// Returns the key tag of the signature in an answer.
fn signing_tag(signpost: &Signpost) -> Result<String, String> {
    let reply = DnsClient::at(signpost.ports.external).with_dnssec().query(&format!("cart.shop.{ZONE}"), "A")?;
    let signature = reply.answer.iter().find(|record| record.contains(" RRSIG ")).ok_or(format!("{reply:?}"))?;
    Ok(signature.split(' ').nth(10).expect("a key tag").to_owned())
}

#[test]
fn keys_are_reloaded_and_invalid_ones_are_refused() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let run = |words: &str| keys(directory.path(), words);
    let file = directory.path().join(format!("keys/{ZONE}.json"));
    let tag = |output: String| ds_record(&output).split(' ').nth(2).expect("a key tag").to_owned();
    assert!(run("").unwrap_err().contains("the directory keys has no keys"));
    let first = tag(run(&format!("generate --zone {ZONE} --directory keys")).unwrap());
    assert!(run(&format!("generate --zone {ZONE}")).unwrap_err().contains("exists: `signpost keys rollover` replaces"));
    let signpost = Signpost::start(&signed_setup(directory.path()));
    assert_eq!(signing_tag(&signpost), Ok(first.clone()));

    let valid = fs::read_to_string(&file).unwrap();
    for (text, expected) in [
        (Some(valid.replace("\"algorithm\": 13", "\"algorithm\": 15")), "does not have the algorithm 15"),
        (Some(valid.replace(ZONE, "other.example")), "the keys belong to the zone other.example"),
        (Some(valid[..valid.len() / 2].to_owned()), "is not part of a valid key file"),
        (None, "`signpost keys generate --zone"),
    ] {
        text.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text)).unwrap();
        let error = signpost.run_command(&["serve"]).unwrap_err();
        assert!(error.contains(expected) && error.contains(file.to_str().unwrap()), "{error}");
        wait_for("a warning", DEADLINE, || check_equal(signpost.log().contains(expected), true));
        assert_eq!(signing_tag(&signpost), Ok(first.clone()));
    }

    fs::write(&file, valid).unwrap();
    let rollover = || run(&format!("rollover --zone {ZONE} --force")).unwrap();
    assert!(rollover().contains("Stage 1 of 3") && run("").unwrap().contains("  next key: "));
    let second = tag(rollover());
    wait_for("the new key", DEADLINE, || check_equal(signing_tag(&signpost)?, second.clone()));
    let metrics = http_get(signpost.ports.admin, "/metrics").unwrap();
    assert_eq!(
        metric(&metrics, &format!(r#"signpost_dnssec_key{{role="signing",tag="{second}",zone="{ZONE}."}}"#)),
        Some(1.0)
    );
}

#[test]
fn a_flood_does_not_use_up_the_budget_of_existing_names() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    keys(directory.path(), &format!("generate --zone {ZONE}")).unwrap();
    let signpost = Signpost::start(&signed_setup(directory.path()));
    let config = fs::read_to_string(signpost.config()).unwrap();
    fs::write(signpost.config(), config.replace("limits: {", "limits: {signaturesPerSecond: 10, ")).unwrap();
    signpost.reload();
    let client = DnsClient::at(signpost.ports.external).with_dnssec().without_tcp_fallback();
    let mut names = (0..).map(|number| format!("missing-{number}.shop.{ZONE}"));
    let truncated = wait_for("a truncated answer", DEADLINE, || {
        Some(client.query(&names.next().unwrap(), "A")?)
            .filter(|reply| reply.flags.contains(&"tc".into()))
            .ok_or(String::new())
    });
    assert!(truncated.authority.is_empty() && truncated.status == "NOERROR", "{truncated:?}");
    assert_eq!(client.query(&format!("cart.shop.{ZONE}"), "A").unwrap().answer.len(), 2);
    let metrics = http_get(signpost.ports.admin, "/metrics").unwrap();
    let refused = |names: &str| metric(&metrics, &format!("signpost_dnssec_over_budget_total{{names=\"{names}\"}}"));
    assert!(refused("invented") > Some(0.0) && refused("stored") == Some(0.0), "{metrics}");
}
