# All targets work in a fresh clone. They need Rust (version in Cargo.toml), and the tests and `dist` also need Go (version
# in tests/testbed/go.mod). `make test` installs everything else.

CARGO ?= cargo

# Program that builds images: the first one of docker, podman and buildah that is installed.
BUILDER ?= $(firstword $(notdir $(shell command -v docker podman buildah)))
IMAGE ?= signpost:0.1.0

.PHONY: help test lint packages testbed budget bench bench-peers bench-xdp static image dist

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-11s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

test: packages testbed ## run all tests, including those with Kubernetes API servers and resolvers; uses sudo
	CARGO='$(CARGO)' tests/run.sh

lint: ## check the format and run clippy; warnings are errors
	$(CARGO) fmt --all --check
	$(CARGO) fmt --check --manifest-path tests/loom/Cargo.toml
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings

packages: ## install the missing Debian packages of tests/apt-packages.txt; uses sudo
	tests/install-packages.sh

testbed: packages ## build the programs that the tests need, such as kube-apiserver, into target/testbed (15 minutes the first time)
	tests/testbed/build.sh target/testbed
	tests/testbed/traefik.sh target/testbed

budget: packages ## compare the CPU instructions per query with benches/instructions/budget.txt
	$(CARGO) bench --locked --package signpost --no-default-features --bench instructions

bench: ## run short versions of all benchmarks in a few minutes; benchmarks without their tools are skipped
	$(CARGO) bench --locked --package signpost --no-fail-fast -- --quick

bench-peers: ## compare the CPU time per query with other name servers (10 minutes)
	$(CARGO) bench --locked --bench peers

bench-xdp: ## compare sockets and AF_XDP with Knot's XDP mode (as root, 2 minutes)
	$(CARGO) bench --locked --bench xdp

# The program is linked statically, so that it runs in an image without libraries. This needs the static C
# library (Debian: libc6-dev). `--target` excludes procedural macros from the flag, because they cannot be
# linked statically.
static: ## build a static program into target/image/signpost (10 minutes)
	host=$$(rustc -vV | sed -n 's/^host: //p') && \
	RUSTFLAGS='-C target-feature=+crt-static' $(CARGO) build --locked --profile dist --bin signpost --target "$$host" --target-dir target/static && \
	install -D -m 755 "target/static/$$host/dist/signpost" target/image/signpost

image: static ## build the image IMAGE (default: signpost:0.1.0) with docker, podman or buildah; needs no registry
	@test -n "$(BUILDER)" || { echo "make image: no docker, podman or buildah found; install one (Debian: buildah) or set BUILDER" >&2; exit 1; }
	$(BUILDER) build --target ready --tag $(IMAGE) .

dist: static ## write the archive, its SBOM, the Helm charts and their checksums into target/release-files
	tests/testbed/build.sh target/testbed helm
	CARGO='$(CARGO)' release/package.sh
