# Copy to .github/workflows/ in a repository that contains deposed. The night is compared with earlier
# ones, which are kept in the cache.
name: nightly
on:
  schedule: [{ cron: "17 1 * * *" }]
  workflow_dispatch:
concurrency: nightly
permissions: { contents: read }

jobs:
  nightly:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: cargo build --release && sudo install target/release/deposed /usr/local/bin
      - uses: actions/cache/restore@v4
        with: { path: results, key: "nights-${{ github.run_id }}-${{ github.run_attempt }}", restore-keys: nights- }
      - run: deposed prune --max-size 1G --yes
      - run: deposed suite run nightly --budget 5h
        env: { DEPOSED_WEBHOOK: "${{ secrets.DEPOSED_WEBHOOK }}" }
      - run: cat results/suites/nightly/latest/summary.md >>"$GITHUB_STEP_SUMMARY"
        if: ${{ !cancelled() }}
      - uses: actions/cache/save@v4
        if: ${{ !cancelled() }}
        with: { path: results, key: "nights-${{ github.run_id }}-${{ github.run_attempt }}" }
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with: { name: dashboard, path: results }
