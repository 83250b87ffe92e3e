# Each series is healthy for 30 minutes. Its alert must be silent until it is due, and then fire.
rule_files: [muster-alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 1x29 stale}
    alert_rule_test:
      - {alertname: MusterNotScraped, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterNotScraped", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterNotScraped", alertstate="firing", severity="critical"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 1x29 0x60}
    alert_rule_test:
      - {alertname: MusterServerDown, eval_time: 31m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterServerDown", alertstate="firing"}
        eval_time: 32m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterServerDown", alertstate="firing", severity="warning", job="muster", instance="n1"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 1x29 0x60}
      - {series: 'muster_node_leading{job="muster", instance="n1"}', values: 1x29 stale}
      - {series: 'muster_node_leading{job="muster", instance="n2"}', values: 0x29 0x60}
    alert_rule_test:
      - {alertname: MusterNoLeader, eval_time: 30m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterNoLeader", alertstate="firing"}
        eval_time: 31m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterNoLeader", alertstate="firing", severity="critical", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_failure_tolerance{job="muster", instance="n1"}', values: 1x29 0x60}
    alert_rule_test:
      - {alertname: MusterNoFailureTolerance, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterNoFailureTolerance", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterNoFailureTolerance", alertstate="firing", severity="critical", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_node_info{job="muster", instance="n1", cluster_id="a"}', values: 1x29 1x60}
      - {series: 'muster_node_info{job="muster", instance="n2"}', values: 1x29 1x60}
      - {series: 'muster_node_info{job="muster", instance="n3", cluster_id="b"}', values: _x30 1x60}
    alert_rule_test:
      - {alertname: MusterTwoClusters, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterTwoClusters", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterTwoClusters", alertstate="firing", severity="critical", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_node_serving{job="muster", instance="n1"}', values: 1x29 1x60}
      - {series: 'muster_node_parked{job="muster", instance="n1"}', values: 0x29 1x60}
    alert_rule_test:
      - {alertname: MusterServerNotServing, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterServerNotServing", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterServerNotServing", alertstate="firing", severity="warning", job="muster", instance="n1"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_raft_elections_won_total{job="muster", instance="n1"}', values: 0+0x29 1+1x60}
    alert_rule_test:
      - {alertname: MusterFrequentElections, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterFrequentElections", alertstate="firing"}
        eval_time: 42m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterFrequentElections", alertstate="firing", severity="warning", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_node_disk_fence{job="muster", instance="n1"}', values: 0x29 1x60}
    alert_rule_test:
      - {alertname: MusterDiskFailing, eval_time: 30m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterDiskFailing", alertstate="firing"}
        eval_time: 31m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterDiskFailing", alertstate="firing", severity="critical", job="muster", instance="n1"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_node_files_damaged{job="muster", instance="n1"}', values: 0x29 1x60}
      - {series: 'muster_node_log_in_doubt{job="muster", instance="n2"}', values: 0x29 1x60}
    alert_rule_test:
      - {alertname: MusterFilesDamaged, eval_time: 31m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterFilesDamaged", alertstate="firing"}
        eval_time: 32m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterFilesDamaged", alertstate="firing", severity="critical", job="muster", instance="n1"}', value: 1}
          - {labels: 'ALERTS{alertname="MusterFilesDamaged", alertstate="firing", severity="critical", job="muster", instance="n2"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_node_damaged_directories{job="muster", instance="n1"}', values: 0x29 1x60}
      - {series: 'muster_node_damage_found_total{job="muster", instance="n2"}', values: 0x29 1x60}
      - {series: 'muster_raft_follower_rollbacks_total{job="muster", instance="n3"}', values: 0x29 1x60}
    alert_rule_test:
      - {alertname: MusterDiskLosesData, eval_time: 30m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterDiskLosesData", alertstate="firing"}
        eval_time: 31m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterDiskLosesData", alertstate="firing", severity="warning", job="muster", instance="n1"}', value: 1}
          - {labels: 'ALERTS{alertname="MusterDiskLosesData", alertstate="firing", severity="warning", job="muster", instance="n2"}', value: 1}
          - {labels: 'ALERTS{alertname="MusterDiskLosesData", alertstate="firing", severity="warning", job="muster", instance="n3"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_node_disk_free_bytes{job="muster", instance="n1"}', values: 5e9x29 4e9x60}
      - {series: 'muster_node_disk_free_bytes{job="muster", instance="n2"}', values: 5e9x29 1e9x2 0x60}
    alert_rule_test:
      - {alertname: MusterDiskLow, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterDiskLow", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterDiskLow", alertstate="firing", severity="warning", job="muster", instance="n2"}', value: 1}
          - {labels: 'ALERTS{alertname="MusterDiskLow", alertstate="firing", severity="warning", job="muster", instance="n1"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_raft_log_fsync_duration_seconds_bucket{job="muster", instance="n1", le="0.01"}', values: 0+100x29 3000+100x60}
      - {series: 'muster_raft_log_fsync_duration_seconds_bucket{job="muster", instance="n1", le="2"}', values: 0+100x29 3100+200x60}
      - {series: 'muster_raft_log_fsync_duration_seconds_bucket{job="muster", instance="n1", le="+Inf"}', values: 0+100x29 3100+200x60}
    alert_rule_test:
      - {alertname: MusterDiskSlow, eval_time: 44m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterDiskSlow", alertstate="firing"}
        eval_time: 45m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterDiskSlow", alertstate="firing", severity="warning", job="muster", instance="n1"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_entry_commit_duration_seconds_bucket{job="muster", instance="n1", le="0.01"}', values: 0+100x29 3000+100x60}
      - {series: 'muster_entry_commit_duration_seconds_bucket{job="muster", instance="n1", le="2"}', values: 0+100x29 3100+200x60}
      - {series: 'muster_entry_commit_duration_seconds_bucket{job="muster", instance="n1", le="+Inf"}', values: 0+100x29 3100+200x60}
    alert_rule_test:
      - {alertname: MusterCommitsSlow, eval_time: 39m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterCommitsSlow", alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterCommitsSlow", alertstate="firing", severity="warning", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_upload_worlds_at_risk{job="muster", instance="n1", copies="none"}', values: 0x29 1x60}
    alert_rule_test:
      - {alertname: MusterUploadsAtRisk, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterUploadsAtRisk", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterUploadsAtRisk", alertstate="firing", severity="warning", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_save_failing{job="muster", instance="n1"}', values: 0x29 1x60}
    alert_rule_test:
      - {alertname: MusterSaveFailing, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterSaveFailing", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterSaveFailing", alertstate="firing", severity="warning", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_save_age_seconds{job="muster", instance="n1"}', values: 3700x29 11000x60}
      - {series: 'muster_save_interval_seconds{job="muster", instance="n1"}', values: 3600x29 3600x60}
    alert_rule_test:
      - {alertname: MusterSaveOld, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterSaveOld", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterSaveOld", alertstate="firing", severity="critical", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_save_interval_seconds{job="muster", instance="n1"}', values: 3600x29 0x60}
    alert_rule_test:
      - {alertname: MusterSavesOff, eval_time: 59m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterSavesOff", alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterSavesOff", alertstate="firing", severity="warning", job="muster", instance="n1"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_state_brake{job="muster", instance="n1", state="on"}', values: 0x29 1x60}
      - {series: 'muster_state_brake{job="muster", instance="n1", state="armed"}', values: 1x29 0x60}
    alert_rule_test:
      - {alertname: MusterBrakeOn, eval_time: 29m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterBrakeOn", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterBrakeOn", alertstate="firing", severity="critical", job="muster"}', value: 1}

  # No scrape sees this brake while it is on.
  - interval: 1m
    input_series:
      - {series: 'muster_state_brake{job="muster", instance="n1", state="on"}', values: 0x29 0x60}
      - {series: 'muster_expiries_held_total{job="muster", instance="n1"}', values: 0x29 6x60}
    alert_rule_test:
      - {alertname: MusterBrakeOn, eval_time: 29m, exp_alerts: []}
      - {alertname: MusterBrakeOn, eval_time: 36m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterBrakeOn", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterBrakeOn", alertstate="firing", severity="critical", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_state_hosts{job="muster", instance="n1", state="lost"}', values: 0x29 2x60}
      - {series: 'muster_node_leading{job="muster", instance="n1"}', values: 1x29 1x60}
      - {series: 'muster_state_hosts{job="muster", instance="n2", state="lost"}', values: 1x29 1x60}
    alert_rule_test:
      - {alertname: MusterHostsLost, eval_time: 44m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterHostsLost", alertstate="firing"}
        eval_time: 45m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterHostsLost", alertstate="firing", severity="warning", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_node_alarms{job="muster", instance="n1"}', values: 0x29 1x60}
    alert_rule_test:
      - {alertname: MusterAlarm, eval_time: 44m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterAlarm", alertstate="firing"}
        eval_time: 45m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterAlarm", alertstate="firing", severity="warning", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_broken_rules_total{job="muster", instance="n1"}', values: 0+0x29 1+1x60}
    alert_rule_test:
      - {alertname: MusterBrokenRule, eval_time: 29m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterBrokenRule", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterBrokenRule", alertstate="firing", severity="critical", job="muster", instance="n1"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_node_secured{job="muster", instance="n1"}', values: 1x29 0x60}
    alert_rule_test:
      - {alertname: MusterOpen, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterOpen", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterOpen", alertstate="firing", severity="critical", job="muster", instance="n1"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_node_certificate_expiry_timestamp_seconds{job="muster", instance="n1"}', values: 2e6x29 1e6x60}
      - {series: 'muster_node_certificate_expiry_timestamp_seconds{job="muster", instance="n2"}', values: 0x29 0x60}
    alert_rule_test:
      - {alertname: MusterCertificateExpires, eval_time: 34m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterCertificateExpires", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterCertificateExpires", alertstate="firing", severity="warning", job="muster", instance="n1"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_world_state{job="muster", world="w", state="failed"}', values: _x30 1x9}
      - {series: 'muster_world_failure{job="muster", world="w", cause="host"}', values: _x30 1x9}
      - {series: 'muster_world_state{job="muster", world="typo", state="failed"}', values: 1x39}
      - {series: 'muster_world_failure{job="muster", world="typo", cause="exit"}', values: 1x39}
    alert_rule_test:
      - {alertname: MusterWorldFailed, eval_time: 29m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterWorldFailed", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterWorldFailed", alertstate="firing", severity="warning", job="muster", world="w"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_world_state{job="muster", world="w", state="unhealthy"}', values: _x30 1x9}
    alert_rule_test:
      - {alertname: MusterWorldUnhealthy, eval_time: 32m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterWorldUnhealthy", alertstate="firing"}
        eval_time: 33m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterWorldUnhealthy", alertstate="firing", severity="warning", job="muster", world="w"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_world_lost_seconds_total{job="muster", world="w"}', values: 0x69 60+60x9}
    alert_rule_test:
      - {alertname: MusterWorldLosesTime, eval_time: 75m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterWorldLosesTime", alertstate="firing"}
        eval_time: 76m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterWorldLosesTime", alertstate="firing", severity="warning", job="muster", world="w"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_team_longest_wait_seconds{job="muster", team="vision"}', values: 85800+60x20}
      - {series: 'muster_team_longest_wait_seconds{job="muster", team="audio"}', values: 0x20}
    alert_rule_test:
      - {alertname: MusterWorldWaitsLong, eval_time: 10m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterWorldWaitsLong", alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterWorldWaitsLong", alertstate="firing", severity="warning", job="muster", team="vision"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_host_gpu_out{job="muster", host="a", gpu="3", reason="fault"}', values: _x10 1x9}
      - {series: 'muster_host_gpu_out{job="muster", host="a", gpu="4", reason="cordon"}', values: 1x19}
    alert_rule_test:
      - {alertname: MusterGPUFailed, eval_time: 9m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterGPUFailed", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterGPUFailed", alertstate="firing", severity="warning", job="muster", host="a", gpu="3"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_idle_gpus{job="muster"}', values: 8x50}
      - {series: 'muster_team_requested{job="muster", team="vision", resource="gpus"}', values: 0x9 4x40}
    alert_rule_test:
      - {alertname: MusterGPUsIdle, eval_time: 39m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterGPUsIdle", alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterGPUsIdle", alertstate="firing", severity="warning", job="muster"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_host_drain_in_seconds{job="muster", host="a"}', values: 1500-60x20}
      - {series: 'muster_host_drain_in_seconds{job="muster", host="b"}', values: 1500-60x20}
      - {series: 'muster_host_ranks{job="muster", host="a"}', values: 2x20}
      - {series: 'muster_host_ranks{job="muster", host="b"}', values: 0x20}
    alert_rule_test:
      - {alertname: MusterDrainIsNear, eval_time: 10m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterDrainIsNear", alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterDrainIsNear", alertstate="firing", severity="warning", job="muster", host="a"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'muster_job_trouble{job="muster", name="train", kind="hung", owner="ann", team="red"}', values: 1x19 stale}
    alert_rule_test:
      - {alertname: MusterJobNeedsOwner, eval_time: 9m, exp_alerts: []}
      - {alertname: MusterJobNeedsOwner, eval_time: 20m, exp_alerts: []}
    promql_expr_test:
      - expr: ALERTS{alertname="MusterJobNeedsOwner", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="MusterJobNeedsOwner", alertstate="firing", severity="warning", job="muster", name="train", kind="hung", owner="ann", team="red"}'
            value: 1
