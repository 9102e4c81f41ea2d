#!/bin/bash
# The zone file reader of domain 0.12.3 misreads or refuses three valid records.
#
# Input: records with the origin example.com.
# Expected:
# * `@` in record data is the origin (RFC 1035 section 5.1), so the target of the CNAME is `example.com.`.
# * `key9` and `key19` are valid names of parameters, like `key18` (RFC 9460 section 2.1).
# * The value of `key1` is the wire format of `alpn` (RFC 9460 section 2.1), so `\002h2` is the protocol `h2`.
# Actual:
# * The target is `@.example.com.`, without an error.
# * Keys with the digit 9 are refused, because the range of allowed digits excludes its end.
# * The value is read like the text of `alpn`, and gets a second length octet.
#
# The script needs cargo and downloads the published crates. It fails if the behaviour has changed.
set -euo pipefail

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
cargo init --quiet --name syntax --vcs none
cargo add --quiet domain@=0.12.3 --no-default-features --features zonefile
cat > src/main.rs <<'END'
use domain::base::rdata::ComposeRecordData;
use domain::zonefile::inplace::{Entry, Zonefile};

fn main() {
    for data in ["CNAME @", "HTTPS 1 . key18=x", "HTTPS 1 . key19=x", r"HTTPS 1 . key1=\002h2"] {
        let text = format!("$ORIGIN example.com.\na 60 IN {data}\n");
        match Zonefile::from(text.as_str()).next_entry() {
            Ok(Some(Entry::Record(record))) => {
                let mut octets = Vec::new();
                record.data().compose_rdata(&mut octets).unwrap();
                println!("{data}: {}", octets.escape_ascii());
            }
            Ok(other) => println!("{data}: {other:?}"),
            Err(error) => println!("{data}: {error}"),
        }
    }
}
END

cargo run --quiet | tee output
diff output - <<'END'
CNAME @: \x01@\x07example\x03com\x00
HTTPS 1 . key18=x: \x00\x01\x00\x00\x12\x00\x01x
HTTPS 1 . key19=x: 3:1: invalid SvcParamKey
HTTPS 1 . key1=\002h2: \x00\x01\x00\x00\x01\x00\x04\x03\x02h2
END
echo "The behaviour is unchanged."
