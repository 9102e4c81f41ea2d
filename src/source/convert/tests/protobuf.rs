//! Tests of objects in Protocol Buffers.

use proptest::prelude::*;
use signpost_testkit::protobuf::{message, number_field, text_field};

use super::*;

fn entry(number: u64, key: &str, value: &str) -> Vec<u8> {
    message(number, &[text_field(1, key), text_field(2, value)].concat())
}

fn meta() -> Vec<u8> {
    let parts = [
        text_field(1, "web"),
        text_field(3, "shop"),
        text_field(6, "12"),
        message(8, &[number_field(1, 1_769_903_998), number_field(2, 0)].concat()),
        entry(12, "external-dns.alpha.kubernetes.io/hostname", "web.example.com"),
        entry(12, "external-dns.alpha.kubernetes.io/alias", "true"),
        entry(11, "kubernetes.io/service-name", "web"),
        entry(11, "app", "web"),
        entry(12, "signpost.dev/export", "true"),
        entry(12, "signpost.dev/weight", "7"),
        entry(12, "kubectl.kubernetes.io/last-applied-configuration", "{}"),
        message(17, b"\x0a\x07kubectl"),
    ];
    message(1, &parts.concat())
}

fn decode(kind: ObjectKind, message: &[u8]) -> Converted {
    from_protobuf(kind, message, &ClusterConfig { hosts: true, ..cluster(ExportRule::All, &[]) })
}

#[test]
fn protobuf_and_json_decode_to_the_same_objects() {
    let cluster = ClusterConfig { hosts: true, ..cluster(ExportRule::Annotated, &[]) };
    let convert = |kind, message: &[u8], json: &str| {
        let converted = from_protobuf(kind, message, &cluster);
        assert_eq!(converted, from_json(kind, JsonObject::Text(json.as_bytes()), &cluster));
        let Converted::Object { object, .. } = converted else { panic!("{converted:?}") };
        object
    };
    let port = [
        text_field(1, "http"),
        text_field(2, "TCP"),
        number_field(3, 80),
        message(4, &number_field(1, 0)),
        text_field(6, "kubernetes.io/h2c"),
    ];
    let secure_port = [text_field(1, "https"), number_field(3, 443), text_field(6, "h2")];
    let spec = [
        message(1, &port.concat()),
        message(1, &secure_port.concat()),
        entry(2, "app", "web"),
        text_field(3, "10.0.0.1"),
        text_field(4, "LoadBalancer"),
        text_field(7, "ClientIP"),
        text_field(18, "10.0.0.1"),
        text_field(18, "fd00::1"),
    ];
    let ingress =
        [[text_field(1, "198.51.100.7"), text_field(3, "Proxy")], [text_field(2, "a.b"), text_field(3, "Proxy")]];
    let status = message(1, &ingress.map(|entry| message(1, &entry.concat())).concat());
    let metadata = r#"{"name": "web", "namespace": "shop", "resourceVersion": "12",
        "creationTimestamp": "2026-01-31T23:59:58Z",
        "labels": {"kubernetes.io/service-name": "web", "app": "web"},
        "annotations": {"signpost.dev/export": "true", "signpost.dev/weight": "7",
        "external-dns.alpha.kubernetes.io/hostname": "web.example.com"}}"#;
    let json = format!(
        r#"{{"metadata": {metadata}, "spec": {{"ports": [
        {{"name": "http", "protocol": "TCP", "port": 80, "appProtocol": "kubernetes.io/h2c"}},
        {{"name": "https", "port": 443, "appProtocol": "h2"}}],
        "selector": {{"app": "web"}}, "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1", "fd00::1"], "type": "LoadBalancer",
        "sessionAffinity": "ClientIP"}}, "status": {{"loadBalancer": {{"ingress": [
        {{"ip": "198.51.100.7", "ipMode": "Proxy"}}, {{"hostname": "a.b", "ipMode": "Proxy"}}]}}}}}}"#
    );
    let service = [meta(), message(2, &spec.concat()), message(3, &status)].concat();
    let Object::Service(service) = convert(ObjectKind::Service, &service, &json) else { panic!("no Service") };
    let route = service.route.expect("the Service has a host name");
    assert_eq!((route.created_at, route.rules[0].hosts[0].as_str()), (20_260_131_235_958, "web.example.com"));

    let endpoint = [
        text_field(1, "10.1.0.5"),
        message(2, &[number_field(1, 0), number_field(2, 1)].concat()),
        text_field(3, "web-0"),
        text_field(6, "node-1"),
    ];
    let port = [text_field(1, ""), text_field(2, "UDP"), number_field(3, 53)];
    let slice = [meta(), message(2, &endpoint.concat()), message(3, &port.concat()), text_field(4, "IPv4")].concat();
    let json = format!(
        r#"{{"metadata": {metadata}, "addressType": "IPv4", "ports": [{{"name": "", "protocol": "UDP", "port": 53}}],
        "endpoints": [{{"addresses": ["10.1.0.5"], "conditions": {{"ready": false, "serving": true}}, "hostname": "web-0"}}]}}"#
    );
    convert(ObjectKind::EndpointSlice, &slice, &json);
}

#[test]
fn invalid_utf8_in_annotations_is_replaced() {
    let odd = message(12, &[text_field(1, "other"), message(2, b"cut \xe2\x82")].concat());
    let own = message(12, &[text_field(1, "signpost.dev/weight"), message(2, b"\xff")].concat());
    let converted = decode(ObjectKind::Service, &[meta(), message(1, &[odd, own].concat())].concat());
    let Converted::Object { omitted, .. } = converted else { panic!("{converted:?}") };
    assert_eq!(omitted, [Fault::INVALID_WEIGHT.at("metadata.annotations[signpost.dev/weight]", "\u{fffd}")]);
}

#[test]
fn invalid_messages_are_rejected_with_a_reason() {
    for (bytes, expected_key, part) in [
        (vec![0x0a, 5, 1], None, "buffer underflow"),
        (vec![0x0a], None, "invalid varint"),
        (vec![0x0b, 0], None, "invalid wire type"),
        (vec![0xff; 11], None, "invalid varint"),
        ([meta(), message(2, &message(3, b"\xff"))].concat(), Some(key("web")), "not UTF-8"),
    ] {
        let Converted::Malformed { key, problem } = decode(ObjectKind::Service, &bytes) else { panic!("{bytes:?}") };
        assert!(problem.to_string().contains(part), "{problem}");
        assert_eq!(key, expected_key);
    }
}

proptest! {
    #[test]
    fn decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200), at in 0usize..400, byte: u8) {
        let mut modified = [meta(), message(2, &text_field(3, "10.0.0.1"))].concat();
        let at = at % modified.len();
        modified[at] = byte;
        for kind in ObjectKind::CORE {
            let _ = (decode(kind, &bytes), decode(kind, &modified));
        }
    }
}
