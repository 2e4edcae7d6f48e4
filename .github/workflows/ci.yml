name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  # Advisories appear without any change here.
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests install Debian's stores, and create namespaces, cgroups and loop devices.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --cgroupns=host --volume /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: rustup component add clippy rustfmt
      - run: .ci/run

  dependencies:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny --workspace --locked check --config .ci/deny.toml

  package:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The binary needs the C library that it was built against, or a later one.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: DEPOSED_COMMIT=$(echo "$GITHUB_SHA" | cut -c 1-12) .ci/package
      - name: Install the package and check a history
        run: |
          dpkg --install target/packages/*.deb
          deposed --version
          status=0
          deposed check results/examples/stale-read.jsonl.zst || status=$?
          test "$status" = 1
      - name: The tag names the version
        if: github.ref_type == 'tag'
        run: test "$GITHUB_REF_NAME" = "v$(dpkg-deb --field target/packages/*.deb Version)"
      - uses: actions/upload-artifact@v4
        with: { name: packages, path: target/packages }

  release:
    if: github.ref_type == 'tag'
    needs: [test, dependencies, package]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with: { name: packages, path: packages }
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/harness/docs/changelog.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See the [changelog]($changelog)." packages/*
