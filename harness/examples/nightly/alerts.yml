# Prometheus rules. Link metrics.prom of the results directory into node_exporter's textfile directory.
groups:
  - name: deposed
    rules:
      - alert: NightIsRed
        expr: deposed_suite_success == 0
      - alert: NightDidNotStart
        expr: time() - deposed_suite_start_timestamp_seconds > 26 * 3600 or absent(deposed_suite_success)
      # A machine that went down cannot write that its night has died.
      - alert: NightIsSilent
        expr: (time() - deposed_suite_update_timestamp_seconds > 3600) and on (suite) deposed_suite_state{state="running"} == 1
