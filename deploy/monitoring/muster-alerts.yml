# Alert rules for Prometheus. A job is one cluster. After a change: promtool test rules muster-alerts_test.yml
groups:
  - name: muster
    rules:
      - alert: MusterNotScraped
        expr: absent(up{job=~"muster.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus scrapes no Muster server"
          description: "Check the job in the configuration of Prometheus."
          manual: deploy/docs/guides/monitoring.md

      - alert: MusterServerDown
        expr: up{job=~"muster.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.instance }} cannot be scraped"
          description: "Run 'muster status'. If the server is well, check the token and authority that Prometheus uses."
          manual: deploy/docs/runbooks/README.md

      - alert: MusterNoLeader
        expr: count by (job) (up{job=~"muster.*"}) unless on (job) muster_node_leading == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.job }} has no reachable leader"
          description: "Programs keep running, but nothing starts or restarts. Run 'muster status', and bring back a majority of the servers."
          manual: deploy/docs/runbooks/README.md

      - alert: MusterNoFailureTolerance
        expr: max by (job) (muster_failure_tolerance) < 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.job }} stops if one more server fails"
          description: "Run 'muster cluster members', and repair or replace the unhealthy server."
          manual: deploy/docs/guides/servers.md

      - alert: MusterTwoClusters
        expr: count by (job) (count by (job, cluster_id) (muster_node_info{cluster_id!=""})) > 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The servers of {{ $labels.job }} belong to different clusters"
          description: "Compare 'muster status --local' on each server. One may have started without --peers or --join."

      - alert: MusterServerNotServing
        expr: muster_node_serving == 0 or muster_node_parked == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.instance }} takes no part in its cluster"
          description: "'muster status' names the cause and the remedy. Read it before you restart the server."
          manual: deploy/docs/runbooks/README.md

      - alert: MusterFrequentElections
        expr: sum by (job) (increase(muster_raft_elections_won_total[1h])) > 6
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.job }} changes its leader often"
          description: "Check disks, network and --election-timeout."

      - alert: MusterDiskFailing
        expr: muster_node_disk_fence == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} hangs or refuses writes"
          description: "The server neither leads nor votes. Free space, or replace the disk."
          manual: deploy/docs/runbooks/README.md

      - alert: MusterFilesDamaged
        expr: muster_node_files_damaged == 1 or muster_node_log_in_doubt == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The files of {{ $labels.instance }} are damaged or in doubt, and not repaired"
          description: "Stop no server. 'muster status' says what the repair waits for."
          manual: deploy/docs/runbooks/damaged-files.md

      - alert: MusterDiskLosesData
        expr: >-
          muster_node_damaged_directories > 0 or increase(muster_node_damage_found_total[1h]) > 0
          or increase(muster_raft_follower_rollbacks_total[1h]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen a disk damage or lose data"
          description: "'muster alarm list' names the server and the files. Check that disk."
          manual: deploy/docs/runbooks/damaged-files.md

      - alert: MusterDiskLow
        expr: muster_node_disk_free_bytes < 4 * 2^30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has less than 4 GiB free"
          description: "Free space. Below --min-free, a leader hands over to a voter with free space, or else refuses new worlds and members."
          manual: deploy/docs/runbooks/disk-full.md

      - alert: MusterDiskSlow
        expr: histogram_quantile(0.99, rate(muster_raft_log_fsync_duration_seconds_bucket[5m])) > 0.05
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Writes to the log of {{ $labels.instance }} take more than 50 ms"
          description: "Give the data directory a local SSD that jobs do not use."

      - alert: MusterCommitsSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(muster_entry_commit_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Commits of {{ $labels.job }} take more than half a second"
          description: "Check the disks, processors and network of the servers."

      - alert: MusterUploadsAtRisk
        expr: sum by (job) (muster_upload_worlds_at_risk) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Uploads of {{ $labels.job }} are not on a majority of the servers"
          description: "'muster status' names the worlds. Check that all servers run and have space."
          manual: deploy/docs/guides/servers.md

      - alert: MusterSaveFailing
        expr: max by (job) (muster_save_failing) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled saves of {{ $labels.job }} fail"
          description: "'muster status' names the error. Check --save-dir on the leader."
          manual: deploy/docs/guides/backups.md

      - alert: MusterSaveOld
        expr: max by (job) (muster_save_age_seconds / (muster_save_interval_seconds > 0)) > 3
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.job }} has missed three scheduled saves"
          description: "Run 'muster state save' now, then check --save-dir on the leader."
          manual: deploy/docs/guides/backups.md

      - alert: MusterSavesOff
        expr: muster_save_interval_seconds == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.instance }} does not save the state when it leads"
          description: "Remove '--save-every never' from this server."
          manual: deploy/docs/guides/backups.md

      # The brake is on for one lease, which may pass between two scrapes. The counter remembers it.
      - alert: MusterBrakeOn
        expr: max by (job) (muster_state_brake{state="on"}) == 1 or sum by (job) (increase(muster_expiries_held_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Most agents of {{ $labels.job }} went silent at once"
          description: "The brake has suspended expiries for one lease. Check the network, then see 'muster alarm list'."
          manual: deploy/docs/runbooks/network-cut.md

      - alert: MusterHostsLost
        expr: max by (job) (muster_state_hosts{state="lost"} and on (job, instance) muster_node_leading == 1) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.job }} has lost hosts"
          description: "'muster hosts' names them."
          manual: deploy/docs/reference/failures.md

      - alert: MusterAlarm
        expr: max by (job) (muster_node_alarms) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.job }} reports an alarm"
          description: "'muster status' shows it."
          manual: deploy/docs/runbooks/README.md

      - alert: MusterBrokenRule
        expr: increase(muster_broken_rules_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The state machine of {{ $labels.instance }} has violated an invariant"
          description: "Run 'muster state save', keep the log of the server, and report the bug."

      - alert: MusterOpen
        expr: muster_node_secured == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Server {{ $labels.instance }} accepts callers without a credential"
          description: "See 'muster cluster secure --help'."
          manual: deploy/docs/guides/security.md

      - alert: MusterCertificateExpires
        expr: (muster_node_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The --tls-cert of {{ $labels.instance }} expires within 14 days"
          description: "Replace the file. The server needs no restart."
          manual: deploy/docs/guides/security.md

  - name: muster-jobs
    rules:
      - alert: MusterJobNeedsOwner
        expr: max by (job, name, kind, owner, team) (muster_job_trouble)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.name }}{{ with $labels.owner }} of {{ . }}{{ end }} is in trouble: {{ $labels.kind }}."
          description: "`muster explain {{ $labels.name }}` says why. Tell its owner, or free its hosts with `muster cancel {{ $labels.name }}`."
          manual: deploy/docs/guides/monitoring.md
      # A program's own error, its memory and its time limit concern only its owner.
      - alert: MusterWorldFailed
        expr: max by (job, world) (muster_world_state{state="failed"}) unless on (job, world) muster_world_failure{cause!="host"}
        labels: {severity: warning}
        annotations:
          summary: "World {{ $labels.world }} has failed."
          description: "`muster explain {{ $labels.world }}` names the first cause."
      - alert: MusterWorldUnhealthy
        expr: max by (job, world) (muster_world_state{state="unhealthy"})
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "World {{ $labels.world }} has been unhealthy for three minutes."
          description: "`muster explain {{ $labels.world }}` names the first cause."
      - alert: MusterWorldLosesTime
        expr: max by (job, world) (muster_world_lost_seconds_total) - max by (job, world) (muster_world_lost_seconds_total offset 1h) > 360
        labels: {severity: warning}
        annotations:
          summary: "World {{ $labels.world }} has lost a tenth of the last hour to failures."
          description: "`muster explain {{ $labels.world }}` names the first cause."
      - alert: MusterWorldWaitsLong
        expr: max by (job, team) (muster_team_longest_wait_seconds) > 86400
        labels: {severity: warning}
        annotations:
          summary: "A world{{ with $labels.team }} of team {{ . }}{{ end }} has waited for hosts for more than a day."
          description: "`muster queue` names the world and the reason."
      - alert: MusterGPUFailed
        expr: max by (job, host, gpu) (muster_host_gpu_out{reason="fault"})
        labels: {severity: warning}
        annotations:
          summary: "GPU {{ $labels.gpu }} of {{ $labels.host }} is out after a fault."
          description: "`muster hosts` names the fault and the remedy."
          manual: deploy/docs/runbooks/gpu-failed.md
      - alert: MusterGPUsIdle
        expr: max by (job) (muster_idle_gpus) > 0 and max by (job) (muster_team_requested{resource="gpus"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Jobs hold {{ $value }} idle GPUs while others wait for GPUs."
          description: "`muster jobs --all` marks them. See --stop-idle-after in `muster team set --help`."
      - alert: MusterDrainIsNear
        expr: max by (job, host) (muster_host_drain_in_seconds) < 900 and max by (job, host) (muster_host_ranks) > 0
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} still has ranks, and its planned drain ends them within 15 minutes."
          description: "`muster hosts` names their worlds. `muster cordon {{ $labels.host }}` withdraws the plan."
