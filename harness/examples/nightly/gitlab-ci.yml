# Include this in .gitlab-ci.yml, and copy suite.toml, known-issues.toml and cluster.toml to deposed/. Add a
# pipeline schedule, and DEPOSED_WEBHOOK as a masked variable. The shell runner needs deposed and SSH access
# to the hosts. The runs stay on it, because they hold the store's logs and data. Only the summaries are uploaded.
nightly:
  rules: [{ if: '$CI_PIPELINE_SOURCE == "schedule"' }]
  tags: [lab]
  resource_group: lab
  timeout: 7h
  variables:
    DEPOSED_RESULTS: /var/lib/deposed-results
    DEPOSED_LABEL: $CI_COMMIT_SHORT_SHA
  script:
    - deposed prune --older-than 30d --max-size 20G --yes
    - deposed suite run deposed/suite.toml --cluster deposed/cluster.toml
  # This also runs after a cancellation.
  after_script:
    - set +e
    - deposed suite report deposed/suite.toml
    - cp "$DEPOSED_RESULTS"/suites/my-nightly/latest/{summary.md,junit.xml} .
    - deposed heal --unattended --cluster deposed/cluster.toml
  artifacts:
    when: always
    paths: [summary.md]
    reports: { junit: junit.xml }
