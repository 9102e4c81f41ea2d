# Publishes a release for a tag such as v0.1.0: archives for Linux (amd64, arm64) and macOS (arm64), the image and the Helm
# charts. The image, the charts and the checksums are signed without a key, with the identity of this workflow (Sigstore).
#
# The repository variable REGISTRY must contain the host name of GitHub's container registry.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    # The tests need Debian 12 and the rights of root. Real nodes cannot keep their disks in the container's overlay.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v4
        with:
          # The previous version is built from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: tests/testbed/go.mod
          cache: false
      - run: apt-get update && apt-get install --yes python3-venv
      - run: make release-check

  build:
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the Rust version of Cargo.toml
        run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: make dist
      - name: Check that the tag is the version of the program
        run: test "$(target/image/signpost --version)" = "signpost ${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: target/release-files
          if-no-files-found: error

  macos:
    runs-on: macos-15
    env:
      PROGRAM: target/aarch64-apple-darwin/dist/signpost
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the Rust version of Cargo.toml
        run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: cargo build --locked --profile dist --bin signpost --target aarch64-apple-darwin
      - name: Check that the tag is the version of the program
        run: test "$("$PROGRAM" --version)" = "signpost ${GITHUB_REF_NAME#v}"
      - name: Query the demo
        run: |
          sudo ifconfig lo0 alias 127.0.0.2
          release/smoke-test.sh "$PROGRAM"
      - run: TAR=gtar release/archive.sh "$PROGRAM" darwin-arm64
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: target/release-files
          if-no-files-found: error

  publish:
    needs: [check, build, macos]
    runs-on: ubuntu-24.04
    permissions:
      contents: write # the release
      packages: write # the image and the charts
      id-token: write # the signatures
    env:
      REGISTRY: ${{ vars.REGISTRY }}
      GH_TOKEN: ${{ github.token }}
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: built
      - uses: sigstore/cosign-installer@v3
      - name: Log in to the registry
        run: |
          : "${REGISTRY:?set the repository variable REGISTRY}"
          for login in "docker login" "buildah login" "helm registry login"; do
            $login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          done
      - name: Push and sign the image
        run: |
          version=${GITHUB_REF_NAME#v} image=$REGISTRY/${GITHUB_REPOSITORY,,}
          for arch in amd64 arm64; do
            mkdir -p "target/image/$arch"
            tar --extract --file "built/$arch/signpost-$version-linux-$arch.tar.gz" --directory "target/image/$arch" \
              --strip-components 1 "signpost-$version-linux-$arch/signpost"
            buildah build --platform "linux/$arch" --target ready --build-arg "BINARY=target/image/$arch/signpost" --manifest signpost .
          done
          buildah manifest push --all --digestfile digest signpost "docker://$image:$version"
          cosign sign --yes "$image@$(<digest)"
      - name: Package the charts with the name of this image, push them and sign them
        run: |
          version=${GITHUB_REF_NAME#v} image=$REGISTRY/${GITHUB_REPOSITORY,,}
          sed -i "s|^\( *\)repository: signpost$|\1repository: $image|" config/helm/*/values.yaml
          helm package config/helm/signpost config/helm/federation --destination files --version "$version" --app-version "$version"
          for chart in files/*.tgz; do
            helm push "$chart" "oci://$image/charts" 2>&1 | tee pushed
            cosign sign --yes "$(sed -n 's/^Pushed: \(.*\):[^:]*$/\1/p' pushed)@$(sed -n 's/^Digest: //p' pushed)"
          done
      - name: Create the release
        run: |
          cp built/*/*.tar.gz built/*/*.cdx.json files/
          (cd files && sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .)
          cosign sign-blob --yes --bundle files/SHA256SUMS.bundle files/SHA256SUMS
          gh release create "$GITHUB_REF_NAME" files/* --verify-tag --notes "CHANGELOG.md in the archives lists the changes."
