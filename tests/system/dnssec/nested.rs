//! Signed zones whose parent is in the same configuration.

use signpost_testkit::sandbox::Sandbox;

use super::*;

#[test]
fn a_generated_zone_has_the_ds_record_of_its_child_through_a_rollover() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let generate = |zone: &str| keys(directory.path(), &format!("generate --zone {zone} --ttl {KEY_TTL}")).unwrap();
    let [outer, inner] = [ZONE, &format!("hosts.{ZONE}")].map(generate);
    let validators = Validators::start(&SERVERS, &delegation(ds_record(&outer)));
    let sandbox = &validators.sandbox;
    let keys = directory.path().join("keys");
    let [first, second] = SERVERS;
    let keys = keys.display();
    write_service(&sandbox.path("cluster"), "cart", "104.16.1.1");
    let service = fs::read_to_string(sandbox.path("cluster/cart.yaml")).unwrap();
    let annotated = format!("shop, annotations: {{signpost.dev/hostname: '*.any.hosts.{ZONE}'}}");
    sandbox.write("cluster/cart.yaml", &service.replace("shop", &annotated));
    let config = format!(
        "zones:\n- {{name: {ZONE}, dnssec: {{keys: {keys}}}}}\n- {{name: plain.{ZONE}}}\n\
         - {{name: hosts.{ZONE}, schema: hosts, dnssec: {{keys: {keys}}}, claims: [{{suffix: hosts.{ZONE}, namespaces: [shop]}}]}}\n\
         nameServers: [{{name: ns1.{ZONE}, addresses: [{first}]}}, {{name: ns2.{ZONE}, addresses: [{second}]}}]\n\
         clusters: [{{name: a, manifests: cluster}}]\nlisteners: [{{addresses: ['{first}:53', '{second}:53']}}]\n"
    );
    sandbox.write("signpost.yaml", &config);
    let signpost = sandbox.spawn("signpost", &format!("{} serve", program()));
    sandbox.wait_for_listener(&signpost, &format!("{second}:53"));
    let served = |rtype: &str| sandbox.shell(&format!("dig @{first} +short +nosplit hosts.{ZONE} {rtype}")).unwrap();
    assert_eq!(format!("hosts.{ZONE}. DS {}", served("DS")), ds_record(&inner));
    for (resolver, response) in validators.ask(&format!("cart.shop.plain.{ZONE}."), RecordType::A) {
        assert!(response.answers.len() == 1 && !response.metadata.authentic_data, "{resolver}:\n{response}");
    }

    let check = |_: u32, unique: &str| {
        check_valid(&validators, &format!("{unique}.any.hosts"), RecordType::A, ResponseCode::NoError)?;
        check_valid(&validators, &format!("{unique}.hosts"), RecordType::A, ResponseCode::NXDomain)
    };
    while_validating(check, || {
        let command =
            format!("{} keys rollover --zone hosts.{ZONE} --directory {keys} --resolver 127.0.9.53", program());
        let last = wait_for("the last stage", DEADLINE, || {
            sandbox.shell(&command).and_then(|output| if output.contains("Stage 3") { Ok(output) } else { Err(output) })
        });
        assert_eq!(format!("hosts.{ZONE}. DS {}", served("DS")), ds_record(&last));
        wait_for("the removal of the old key", DEADLINE, || check_equal(served("DNSKEY").lines().count(), 1));
        wait_for_caches();
    });
    check(0, "last").unwrap();
}

#[test]
fn records_that_contradict_the_keys_are_reported() {
    const HEAD: &str = "$TTL 300\n@ SOA ns.test. host 1 1h 1h 1w 30\n@ NS ns.test.\n";
    const SIGNED: &str = "dnssec: {keys: keys}";
    let sandbox = Sandbox::default();
    let run = |words: &str| sandbox.shell(&format!("{} {words} 2>&1 || echo failed", program())).unwrap();
    let write = |ds: &str, setting: &str, records: &str| {
        sandbox.write("parent", &format!("{HEAD}a NS ns.test.\n{ds}\n"));
        sandbox.write("child", &format!("{HEAD}{records}\n"));
        let config = format!(
            "zones:\n- {{name: example, schema: static, file: parent, {SIGNED}}}\n\
             - {{name: a.example, schema: static, file: child, {setting}}}\n"
        );
        sandbox.write("signpost.yaml", &config);
    };
    let [_, output] = ["example", "a.example"].map(|zone| run(&format!("keys generate --zone {zone}")));
    run("keys export --zone a.example exported");
    let right = ds_record(&output);
    let sha384 = sandbox.shell("dnssec-dsfromkey -a SHA-384 exported/*.key").unwrap();
    let wrong = format!("{}00000000", &sha384[..sha384.len() - 8]);
    for (ds, setting, records, expected) in [
        (right, SIGNED, "", "is valid"),
        (&format!("{wrong}\n{sha384}"), SIGNED, "", "is valid"),
        (&wrong, SIGNED, "", "00000000`, which matches no key"),
        (right, "", "", "but a.example. is not signed"),
        ("", "", "@ DNSKEY 256 3 13 AAAA", "a.example. has DNSKEY records, but is not signed"),
        (right, SIGNED, "@ DNSKEY 256 3 8 AAAA", "has the algorithm 8, but Signpost signs with 13"),
        (right, SIGNED, "b DNSKEY 256 3 13 AAAA", "child:4: a DNSKEY record is possible only at the apex"),
        (right, SIGNED, "b\\255 A 192.0.2.1", "cannot be signed"),
    ] {
        write(ds, setting, records);
        let output = run("check");
        assert!(output.contains(expected) && output.ends_with("failed") != (expected == "is valid"), "{output}");
    }

    write(right, SIGNED, "");
    let signpost = sandbox.spawn("signpost", &format!("{} serve", program()));
    sandbox.wait_for_listener(&signpost, "127.0.0.1:8053");
    let [.., last] = [(); 3].map(|()| run("keys rollover --zone a.example --force"));
    let problem = format!("the zone a.example.: the file of example. has `{right}`, which matches no key");
    wait_for("the problem", DEADLINE, || {
        check_equal([signpost.log(), run("status")].map(|text| text.contains(&problem)), [true; 2])
    });
    write(ds_record(&last), SIGNED, "");
    run("reload");
    let status = run("status");
    assert!(status.contains("ready") && !status.contains(" DS "), "{status}");
}
