name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  # New advisories appear without a commit.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests install Debian packages as root. They also mount a tmpfs, create network namespaces and kill processes.
    # benches/guard.json has the instruction counts of this compiler.
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged --shm-size 10g
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Debian 12's Python, Java, Maven, Go and Node.js are too old.
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Python and Maven
        run: |
          micromamba create --yes --quiet --prefix /opt/tools --channel conda-forge --no-deps maven
          micromamba install --yes --quiet --prefix /opt/tools --channel conda-forge "python=$(cat .python-version)"
          echo /opt/tools/bin >>"$GITHUB_PATH"
      - run: .ci/run

  lints:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup component add clippy
      - run: cargo clippy --locked --workspace --features mutants,fuzz/libfuzzer --all-targets -- -D warnings
      - run: RUSTDOCFLAGS='-D warnings' cargo doc --locked --workspace --no-deps

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Check advisories, licences, bans and sources
        run: |
          cargo_deny=$(tests/tools/program cargo-deny)
          "$cargo_deny" --workspace --locked check --config tests/deny.toml

  dist:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, arch: x86_64 }
          - { runner: ubuntu-24.04-arm, arch: aarch64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The programs need at most this image's glibc, 2.36.
    container:
      image: rust:1.100.1-bookworm
      # buildah creates namespaces.
      options: --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag is the version of Cargo.toml
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [[ $GITHUB_REF_NAME != "v$version" ]]; then
            echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version" >&2
            exit 1
          fi
      - name: Build the program and the Debian package
        run: packaging/build-deb assets
      - name: Build the container image
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends buildah
          gzip "$(packaging/build-image target/dist/accordd assets)"
      - name: Archive the program
        env:
          ARCH: ${{ matrix.arch }}
        run: |
          name=accordd-${GITHUB_REF_NAME#v}-linux-$ARCH
          mkdir "$name"
          cp target/dist/accordd LICENSE README.md CHANGELOG.md "$name"
          tar -czf "assets/$name.tar.gz" "$name"
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.arch }}
          path: assets
          if-no-files-found: error

  helpers:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - name: Build the packages for Python, Java and Go
        run: helpers/build assets
      - uses: actions/upload-artifact@v4
        with:
          name: dist-helpers
          path: assets
          if-no-files-found: error

  # Runs the files that will be published, on machines that have not built them.
  demo:
    needs: dist
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, arch: x86_64 }
          - { runner: ubuntu-24.04-arm, arch: aarch64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist-${{ matrix.arch }}
      - name: Run the demo from the archive
        run: |
          tar -xzf accordd-*-linux-*.tar.gz --strip-components 1
          ./accordd demo --duration 5s
      - name: Run the demo from the Debian package
        run: |
          sudo apt-get install -y ./accordd_*.deb
          /usr/bin/accordd demo --duration 5s
      - name: Run the demo from the image
        run: |
          docker load --input accordd-*-image-*.tar.gz
          docker run --rm --pull never "localhost/accordd:${GITHUB_REF_NAME#v}" demo --duration 5s

  # The only job that may write. It runs none of the repository's code.
  publish:
    needs: [test, lints, dependencies, demo, helpers]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: dist-*
          merge-multiple: true
      - name: Publish the release with checksums
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum accordd* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" accordd* SHA256SUMS --verify-tag --title "accordd ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
      # Go finds the versions of a module in a folder by tags that start with that folder.
      - name: Tag the Go module
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh api "repos/$GITHUB_REPOSITORY/git/refs" -f "ref=refs/tags/helpers/go/$GITHUB_REF_NAME" -f "sha=$GITHUB_SHA"
