#!/usr/bin/env bash
# tracing 0.1.41 with tracing-core 0.1.34: a subscriber that is set for one thread can miss that thread's events.
#
# Expected: after `set_default`, the subscriber gets every event of its thread.
# Actual: if it is the only subscriber of the process, and another thread reaches a log statement first, that statement
# stays disabled for all threads. A second, unused subscriber prevents this. Tests that read their own log therefore
# fail only sometimes, depending on the tests beside them.
#
# Output seen:
#   subscribers: 1, events: 0
#   subscribers: 2, events: 1
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir src
cat >Cargo.toml <<'END'
[package]
name = "finding"
edition = "2021"

[dependencies]
tracing = { version = "=0.1.41", default-features = false, features = ["std"] }
tracing-core = "=0.1.34"
tracing-subscriber = { version = "=0.3.20", default-features = false, features = ["fmt"] }
END
cat >src/main.rs <<'END'
fn log() {
    tracing::info!("event");
}

fn main() {
    let has_second = std::env::args().any(|word| word == "2");
    let _second = has_second.then(|| tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new()));
    let _guard = tracing::subscriber::set_default(tracing_subscriber::fmt().finish());
    std::thread::spawn(log).join().unwrap();
    log();
}
END
cargo build --quiet --target-dir target
output=$(for count in 1 2; do echo "subscribers: $count, events: $(target/debug/finding $count | wc -l)"; done)
echo "$output"
[[ $output == $'subscribers: 1, events: 0\nsubscribers: 2, events: 1' ]]
