# Copy to .github/workflows/ in a repository that contains deposed. The suite runs in four shards.
# The merge compares the night with earlier ones, which are kept in the cache, and decides the outcome.
name: nightly
on:
  schedule: [{ cron: "17 1 * * *" }]
  workflow_dispatch:
concurrency: nightly
permissions: { contents: read }

jobs:
  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: cargo build --release
      - uses: actions/upload-artifact@v4
        with: { name: deposed, path: target/release/deposed }

  shard:
    needs: build
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix: { shard: [1, 2, 3, 4] }
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { name: deposed }
      - run: sudo install deposed /usr/local/bin
      - run: deposed suite run nightly --budget 5h --shard ${{ matrix.shard }}/4
        continue-on-error: true
      - uses: actions/upload-artifact@v4
        with:
          name: shard-${{ matrix.shard }}
          path: |
            results/suites
            !results/suites/*/latest

  merge:
    needs: shard
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with: { path: artifacts }
      - run: sudo install artifacts/deposed/deposed /usr/local/bin
      - uses: actions/cache/restore@v4
        with: { path: results, key: "nights-${{ github.run_id }}-${{ github.run_attempt }}", restore-keys: nights- }
      - run: deposed runs prune --max-size 1G --yes
      - run: deposed suite merge artifacts
        env: { DEPOSED_WEBHOOK: "${{ secrets.DEPOSED_WEBHOOK }}" }
      - uses: actions/cache/save@v4
        if: ${{ !cancelled() }}
        with: { path: results, key: "nights-${{ github.run_id }}-${{ github.run_attempt }}" }
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with: { name: dashboard, path: results }
