# Copy to .github/workflows/, and suite.toml, known-issues.toml and cluster.toml to deposed/. The runner
# needs deposed and SSH access to the hosts. The runs stay on it, because they hold the store's logs and
# data. Only the summaries are uploaded.
name: nightly
on:
  schedule: [{ cron: "17 1 * * *" }]
  workflow_dispatch:
concurrency: nightly
permissions: { contents: read }

jobs:
  nightly:
    runs-on: [self-hosted, lab]
    timeout-minutes: 420
    env:
      DEPOSED_RESULTS: /var/lib/deposed-results
      DEPOSED_LABEL: ${{ github.sha }}
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: deposed prune --older-than 30d --max-size 20G --yes
      - run: deposed suite run deposed/suite.toml --cluster deposed/cluster.toml
        env: { DEPOSED_WEBHOOK: "${{ secrets.DEPOSED_WEBHOOK }}" }
      - run: deposed suite report deposed/suite.toml
        if: always()
        env: { DEPOSED_WEBHOOK: "${{ secrets.DEPOSED_WEBHOOK }}" }
      - run: deposed heal --unattended --cluster deposed/cluster.toml
        if: ${{ !success() }}
      - run: |
          mkdir summary
          cp "$DEPOSED_RESULTS"/suites/my-nightly/latest/{summary.md,junit.xml} summary
          cat summary/summary.md >>"$GITHUB_STEP_SUMMARY"
        if: always()
      - uses: actions/upload-artifact@v4
        if: always()
        with: { name: summary, path: summary }
