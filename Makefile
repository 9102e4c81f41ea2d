# All targets work in a fresh clone. They need Rust (version in Cargo.toml). `e2e`, `testbed` and `release-check` also need
# Debian 12 and Go (version in tests/testbed/go.mod), and `release-check` needs Python with venv. They install everything
# else. `cargo test` needs none of these targets.

CARGO ?= cargo

# Program that builds images: the first one of docker, podman and buildah that is installed.
BUILDER ?= $(firstword $(notdir $(shell command -v docker podman buildah)))
IMAGE ?= signpost:0.1.0

TESTBED := $(CURDIR)/target/testbed
# Version with which this one must form a federation (docs/reference/peers.md).
PREVIOUS_VERSION := 861bab97

export CARGO

.PHONY: help e2e release-check mixed-versions lint packages testbed testbed-newest budget bench bench-peers bench-xdp static image dist

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

e2e: testbed ## test the optimised program with real API servers, nodes, resolvers and a browser; uses sudo
	tests/run.sh $(JOBS)

release-check: export SIGNPOST_PROGRAM := $(CURDIR)/target/image/signpost
release-check: testbed-newest static ## run the long and rare tests: simulations, installations, other versions of Kubernetes, Istio
	tests/testbed/build.sh $(TESTBED) oldest_kubernetes
	$(CARGO) test --locked --release --lib --test answer -- --include-ignored --skip manual_
	KUBEBUILDER_ASSETS=$(TESTBED)/oldest tests/run.sh oldest_source deployment
	KUBEBUILDER_ASSETS=$(TESTBED)/newest tests/run.sh
	KUBEBUILDER_ASSETS=$(TESTBED)/newest tests/run.sh installations
	tests/run.sh istio_gateways istio_mesh
	$(MAKE) mixed-versions

mixed-versions: testbed ## test a federation of this version and the previous one, which is built from the Git history
	tests/build-commit.sh $(PREVIOUS_VERSION) demo
	SIGNPOST_OTHER_PROGRAM=$(CURDIR)/target/commits/$(PREVIOUS_VERSION)/target/demo/signpost tests/run.sh mixed_versions

lint: ## check the format and run clippy; warnings are errors
	$(CARGO) fmt --all --check
	$(CARGO) fmt --check --manifest-path tests/loom/Cargo.toml
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	@# --all-targets leaves out the programs of `make e2e`.
	$(CARGO) clippy --locked --workspace --test '*' -- -D warnings

packages: ## install the missing Debian packages of tests/apt-packages.txt; uses sudo
	tests/install-packages.sh

testbed: packages ## install the programs that the tests need, such as kube-apiserver, into target/testbed
	tests/testbed/build.sh $(TESTBED)

testbed-newest: testbed ## also build the version of Kubernetes that the federation API uses (12 minutes)
	tests/testbed/build.sh $(TESTBED) newest_kubernetes

budget: packages ## compare the CPU instructions per query with benches/instructions/budget.txt
	program=$$(tests/static-program.sh bench) && "$$program" --bench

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
	tests/testbed/build.sh $(TESTBED) helm
	release/package.sh
