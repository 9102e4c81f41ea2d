#!/bin/bash
# hickory-proto 0.26.3 prints records of types that it does not implement in a form that zone files do not allow.
#
# Input: a valid DNAME record (type 39) and a valid URI record (type 256) in wire format.
# Expected: the format of zone files, as for other records. For unknown types, RFC 3597 section 5 defines
# `TYPE39 \# 3 016200`.
# Actual: the data of both is in Base64, even after the correct name `DNAME`. The URI record has the type `Unknown`.
#
# The script needs cargo and downloads the published crates. It fails if the behaviour has changed.
set -euo pipefail

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
cargo init --quiet --name unknown --vcs none
cargo add --quiet hickory-proto@=0.26.3 --no-default-features --features std
# hickory-proto needs an implementation of critical sections.
cargo add --quiet critical-section@1 --features std
cat > src/main.rs <<'END'
use hickory_proto::rr::Record;
use hickory_proto::serialize::binary::BinDecodable;

fn main() {
    for (rtype, data) in [(39_u16, &b"\x01b\0"[..]), (256, b"\0\x01\0\x02http://b/")] {
        let class_ttl_length = [0, 1, 0, 0, 0, 30, 0, data.len() as u8];
        let octets = [&b"\x01a\0"[..], &rtype.to_be_bytes(), &class_ttl_length, data].concat();
        println!("{}", Record::from_bytes(&octets).unwrap());
    }
}
END

cargo run --quiet | tee output
diff output - <<'END'
a. 30 IN DNAME AWIA
a. 30 IN Unknown AAEAAmh0dHA6Ly9iLw==
END
echo "The behaviour is unchanged."
