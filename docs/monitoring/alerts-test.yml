# Tests for alerts.yml. Each alert has a case in which it is inactive and one in which it fires.
#   promtool test rules docs/monitoring/alerts-test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: leader steps down, then all masters are down
    interval: 1m
    input_series:
      - { series: 'tepui_master_leader{instance="a"}', values: '1 1 1 0 0 0 stale' }
      - { series: 'tepui_master_leader{instance="b"}', values: '0x5 stale' }
    alert_rule_test:
      - { eval_time: 2m, alertname: TepuiNoLeader, exp_alerts: [] }
      - eval_time: 5m
        alertname: TepuiNoLeader
        exp_alerts:
          - exp_labels: { severity: 'critical' }
            exp_annotations:
              summary: 'The cluster has no leader'
              description: 'Running tasks continue, but new tasks cannot start. A majority of the masters must be running and connected. Run `tepui master list` to see which are unreachable.'
      - eval_time: 20m
        alertname: TepuiNoLeader
        exp_alerts:
          - exp_labels: { severity: 'critical' }
            exp_annotations:
              summary: 'The cluster has no leader'
              description: 'Running tasks continue, but new tasks cannot start. A majority of the masters must be running and connected. Run `tepui master list` to see which are unreachable.'
  - name: master is down
    interval: 1m
    input_series:
      - { series: 'up{job="tepui-master",instance="a"}', values: '1 0x10' }
      - { series: 'up{job="tepui-agent",instance="b"}', values: '0x10' }
    alert_rule_test:
      - { eval_time: 1m, alertname: TepuiMasterDown, exp_alerts: [] }
      - eval_time: 5m
        alertname: TepuiMasterDown
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a', job: 'tepui-master' }
            exp_annotations:
              summary: 'Master a is down'
              description: 'The cluster stays available as long as a majority of the masters is running.'
  - name: one election per minute
    interval: 1m
    input_series:
      - { series: 'tepui_log_term{instance="a"}', values: '5x10 6 7 8 9 10' }
    alert_rule_test:
      - { eval_time: 12m, alertname: TepuiLeaderChangesOften, exp_alerts: [] }
      - eval_time: 14m
        alertname: TepuiLeaderChangesOften
        exp_alerts:
          - exp_labels: { severity: 'warning' }
            exp_annotations:
              summary: 'There were 4 leader elections in 10 minutes'
              description: 'The masters log the cause of each election. See "The leader changes often" in docs/operate/troubleshooting.md.'
  - name: only the commit latency of the leader counts
    interval: 1m
    input_series:
      - { series: 'tepui_log_commit_seconds{instance="a",percentile="p99"}', values: '0.1 0.8x20' }
      - { series: 'tepui_log_commit_seconds{instance="b",percentile="p99"}', values: '0.8x20' }
      - { series: 'tepui_master_leader{instance="a"}', values: '1x25' }
      - { series: 'tepui_master_leader{instance="b"}', values: '0x25' }
    alert_rule_test:
      - { eval_time: 5m, alertname: TepuiCommitsSlow, exp_alerts: [] }
      - eval_time: 12m
        alertname: TepuiCommitsSlow
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a', percentile: 'p99' }
            exp_annotations:
              summary: 'The p99 Raft commit latency is 800ms'
              description: 'Every state change waits for a commit. Check the disks of the masters and the network between them.'
  - name: one master has no encryption key
    interval: 1m
    input_series:
      - { series: 'tepui_master_state_encrypted{instance="a"}', values: '0x140' }
      - { series: 'tepui_master_state_encrypted{instance="b"}', values: '0x70 1x70' }
    alert_rule_test:
      - { eval_time: 69m, alertname: TepuiMasterNotEncrypted, exp_alerts: [] }
      - eval_time: 135m
        alertname: TepuiMasterNotEncrypted
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'Master a does not encrypt its state, but others do'
              description: 'Its disk and its backups hold secrets in plain text. Restart it with --encryption_key_file.'
  - name: diverged state is replaced
    interval: 1m
    input_series:
      - { series: 'tepui_master_state_diverged{instance="a"}', values: '0x15' }
      - { series: 'tepui_master_state_replacements_total{instance="a"}', values: '0x5 1x10' }
    alert_rule_test:
      - { eval_time: 4m, alertname: TepuiMasterDiverged, exp_alerts: [] }
      - eval_time: 8m
        alertname: TepuiMasterDiverged
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'The state of master a diverged from the leader''s'
              description: 'The master replaces its state with a snapshot. See "State divergence" in docs/operate/high-availability.md.'
  - name: master recovers from a panic
    interval: 1m
    input_series:
      - { series: 'tepui_master_panics_survived_total{instance="a"}', values: '0x5 1x10' }
      - { series: 'tepui_master_contradictions_total{instance="a"}', values: '0x15' }
    alert_rule_test:
      - { eval_time: 4m, alertname: TepuiMasterMistake, exp_alerts: [] }
      - eval_time: 10m
        alertname: TepuiMasterMistake
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'Master a detected an internal error'
              description: 'The master continued after a panic or an invariant violation. Include its log in a bug report.'
  - name: allocation runs take two seconds
    interval: 1m
    input_series:
      - { series: 'tepui_allocator_run_seconds{instance="a",percentile="p99"}', values: '0.01 2x20' }
    alert_rule_test:
      - { eval_time: 5m, alertname: TepuiAllocationSlow, exp_alerts: [] }
      - eval_time: 12m
        alertname: TepuiAllocationSlow
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a', percentile: 'p99' }
            exp_annotations:
              summary: 'The p99 duration of allocation runs is 2s'
              description: 'Offers to frameworks are delayed by this duration.'
  - name: agents are unreachable
    interval: 1m
    input_series:
      - { series: 'tepui_master_agents_unreachable{instance="a"}', values: '0 3x10' }
    alert_rule_test:
      - { eval_time: 3m, alertname: TepuiAgentsUnreachable, exp_alerts: [] }
      - eval_time: 7m
        alertname: TepuiAgentsUnreachable
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: '3 agents are unreachable'
              description: 'The state of their tasks is unknown. Run `tepui agents` to list the agents.'
  - name: agents silent
    interval: 1m
    input_series:
      - { series: 'tepui_master_agents_silent{instance="a"}', values: '0 0 1x5' }
    alert_rule_test:
      - { eval_time: 1m, alertname: TepuiAgentSilent, exp_alerts: [] }
      - eval_time: 4m
        alertname: TepuiAgentSilent
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: '1 agents do not answer pings'
              description: 'They get no new tasks. Run `tepui agents --where conditions=silent` to list them.'
  - name: agents host down
    interval: 1m
    input_series:
      - { series: 'tepui_master_agents_host_down{instance="a"}', values: '0 0 1x5' }
    alert_rule_test:
      - { eval_time: 1m, alertname: TepuiAgentHostDown, exp_alerts: [] }
      - eval_time: 4m
        alertname: TepuiAgentHostDown
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'The hosts of 1 agents are down'
              description: 'Their endpoints are withdrawn. Run `tepui agents --where conditions=host_down` to list them.'
  - name: agents disk pressure
    interval: 1m
    input_series:
      - { series: 'tepui_master_agents_disk_pressure{instance="a"}', values: '0 0 1x5' }
    alert_rule_test:
      - { eval_time: 1m, alertname: TepuiAgentDiskPressure, exp_alerts: [] }
      - eval_time: 4m
        alertname: TepuiAgentDiskPressure
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: '1 agents are under disk pressure'
              description: 'They get no new tasks until disk space is freed. Run `tepui agents --where conditions=disk_pressure` to list them.'
  - name: agents engine down
    interval: 1m
    input_series:
      - { series: 'tepui_master_agents_engine_down{instance="a"}', values: '0 0 1x5' }
    alert_rule_test:
      - { eval_time: 1m, alertname: TepuiAgentEngineDown, exp_alerts: [] }
      - eval_time: 4m
        alertname: TepuiAgentEngineDown
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'Docker is down on 1 agents'
              description: 'They start no task that needs the engine. Run `tepui agents --where conditions=engine_down` to list them.'
  - name: agents with a faulty GPU
    interval: 1m
    input_series:
      - { series: 'tepui_master_agents_gpu_fault{instance="a"}', values: '0 0 1x5' }
    alert_rule_test:
      - { eval_time: 1m, alertname: TepuiAgentGpuFault, exp_alerts: [] }
      - eval_time: 4m
        alertname: TepuiAgentGpuFault
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: '1 agents have a faulty GPU'
              description: 'It gets no new work. Run `tepui agents --where conditions=gpu_fault` to list them.'
  - name: agent network down
    interval: 1m
    input_series:
      - { series: 'tepui_agent_networks_down{instance="a"}', values: '0 0 2x5' }
    alert_rule_test:
      - { eval_time: 1m, alertname: TepuiAgentNetworkDown, exp_alerts: [] }
      - eval_time: 4m
        alertname: TepuiAgentNetworkDown
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'Agent a cannot join 2 virtual networks'
              description: 'It starts no tasks on them. Run `tepui network list` for the reason.'
  - name: partition suspected
    interval: 1m
    input_series:
      - { series: 'tepui_master_partition_suspected{instance="a"}', values: '0 0 1x5' }
    alert_rule_test:
      - { eval_time: 1m, alertname: TepuiPartitionSuspected, exp_alerts: [] }
      - eval_time: 4m
        alertname: TepuiPartitionSuspected
        exp_alerts:
          - exp_labels: { severity: 'critical', instance: 'a' }
            exp_annotations:
              summary: 'Most agents are silent or unreachable'
              description: 'Their tasks are replaced slowly. See "Suspected partitions" in docs/operate/agent-health.md.'
  - name: agent removal is paused
    interval: 1m
    input_series:
      - { series: 'tepui_master_agent_removal_paused{instance="a"}', values: '0 0 1x5' }
    alert_rule_test:
      - { eval_time: 1m, alertname: TepuiAgentRemovalPaused, exp_alerts: [] }
      - eval_time: 4m
        alertname: TepuiAgentRemovalPaused
        exp_alerts:
          - exp_labels: { severity: 'critical', instance: 'a' }
            exp_annotations:
              summary: 'Too many agents have not reregistered after a leader change'
              description: 'Their tasks are not replaced until the agents return or are marked gone. See "Agent removal" in docs/operate/safety-limits.md.'
  - name: agent is not registered
    interval: 1m
    input_series:
      - { series: 'tepui_agent_registered{instance="a"}', values: '1 0x10' }
      - { series: 'tepui_agent_registered{instance="b"}', values: '1x10' }
    alert_rule_test:
      - { eval_time: 3m, alertname: TepuiAgentNotRegistered, exp_alerts: [] }
      - eval_time: 7m
        alertname: TepuiAgentNotRegistered
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'Agent a is running but not registered'
              description: 'The agent receives no tasks until it registers. Check its log for the reason.'
  - name: agent is open
    interval: 1m
    input_series:
      - { series: 'tepui_agent_open{instance="a"}', values: '1x5' }
      - { series: 'tepui_agent_open{instance="b"}', values: '0x5' }
    alert_rule_test:
      - eval_time: 1m
        alertname: TepuiAgentOpen
        exp_alerts:
          - exp_labels: { severity: 'critical', instance: 'a' }
            exp_annotations:
              summary: 'Agent a is open to unauthenticated clients'
              description: 'Its API runs commands on the host. Set --http_credentials and --authenticate_http_readwrite.'
  - name: containers fail to launch
    interval: 1m
    input_series:
      - { series: 'tepui_agent_container_launch_errors_total{instance="a"}', values: '0x5 1+1x10' }
      - { series: 'tepui_agent_container_launch_errors_total{instance="b"}', values: '3x20' }
    alert_rule_test:
      - { eval_time: 5m, alertname: TepuiContainersDoNotStart, exp_alerts: [] }
      - eval_time: 15m
        alertname: TepuiContainersDoNotStart
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'Containers are failing to launch on a'
              description: 'Check the Docker engine, the registry and the disk of this agent. The status messages of the tasks give the cause.'
  - name: agent is low on disk space
    interval: 1m
    input_series:
      - { series: 'tepui_agent_sandbox_age_allowed_seconds{instance="a"}', values: '600000 1800x20' }
    alert_rule_test:
      - { eval_time: 5m, alertname: TepuiSandboxesGoEarly, exp_alerts: [] }
      - eval_time: 12m
        alertname: TepuiSandboxesGoEarly
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'Agent a is low on disk space'
              description: 'Sandboxes of terminated tasks are garbage collected after 30m 0s to free space.'
  - name: half of the tasks fail
    interval: 1m
    input_series:
      - { series: 'tepui_master_tasks_ended_total{instance="a",state="failed"}', values: '0x5 0+10x10' }
      - { series: 'tepui_master_tasks_ended_total{instance="a",state="finished"}', values: '0+10x20' }
    alert_rule_test:
      - { eval_time: 5m, alertname: TepuiTasksFail, exp_alerts: [] }
      - eval_time: 15m
        alertname: TepuiTasksFail
        exp_alerts:
          - exp_labels: { severity: 'warning' }
            exp_annotations:
              summary: '90 tasks failed in 10 minutes, more than 20% of all terminated tasks'
              description: 'For causes other than a nonzero exit status, see tepui_master_tasks_ended_by_reason_total.'
  - name: a small fraction of the tasks fails
    interval: 1m
    input_series:
      - { series: 'tepui_master_tasks_ended_total{instance="a",state="failed"}', values: '0+10x20' }
      - { series: 'tepui_master_tasks_ended_total{instance="a",state="finished"}', values: '0+100x20' }
    alert_rule_test:
      - { eval_time: 15m, alertname: TepuiTasksFail, exp_alerts: [] }
  - name: framework is disconnected
    interval: 1m
    input_series:
      - { series: 'tepui_master_frameworks_disconnected{instance="a"}', values: '0 1x10' }
    alert_rule_test:
      - { eval_time: 3m, alertname: TepuiFrameworkDisconnected, exp_alerts: [] }
      - eval_time: 7m
        alertname: TepuiFrameworkDisconnected
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: '1 frameworks are disconnected'
              description: 'The tasks of a disconnected framework are killed when its failover timeout expires.'
  - name: discovery reports table_stale
    interval: 1m
    input_series:
      - { series: 'tepui_discovery_table_stale{instance="a"}', values: '0 0 1x20' }
    alert_rule_test:
      - { eval_time: 2m, alertname: TepuiEndpointTableStale, exp_alerts: [] }
      - eval_time: 13m
        alertname: TepuiEndpointTableStale
        exp_alerts:
          - exp_labels: { severity: 'critical', instance: 'a' }
            exp_annotations:
              summary: 'a serves a stale endpoint table'
              description: 'It may send clients to tasks that have ended. Check its log and its connection to the masters.'
  - name: discovery reports other_cluster
    interval: 1m
    input_series:
      - { series: 'tepui_discovery_other_cluster{instance="a"}', values: '0 0 1x20' }
    alert_rule_test:
      - { eval_time: 2m, alertname: TepuiOtherClusterAnswers, exp_alerts: [] }
      - eval_time: 13m
        alertname: TepuiOtherClusterAnswers
        exp_alerts:
          - exp_labels: { severity: 'critical', instance: 'a' }
            exp_annotations:
              summary: 'a keeps its table because another cluster answers'
              description: 'Bring the old masters back, or run the `tepui discovery accept` command from its log.'
  - name: discovery reports save_failing
    interval: 1m
    input_series:
      - { series: 'tepui_discovery_save_failing{instance="a"}', values: '0 0 1x20' }
    alert_rule_test:
      - { eval_time: 2m, alertname: TepuiEndpointTableNotSaved, exp_alerts: [] }
      - eval_time: 13m
        alertname: TepuiEndpointTableNotSaved
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'a cannot save its endpoint table'
              description: 'After a restart without a master it would serve an old table, or none. Check its disk and --work_dir.'
  - name: memory is fully allocated but CPU is not
    interval: 1m
    input_series:
      - { series: 'tepui_master_cpus_used{instance="a",revocable="false"}', values: '10x40' }
      - { series: 'tepui_master_cpus_capacity{instance="a",revocable="false"}', values: '100x40' }
      - { series: 'tepui_master_memory_used_bytes{instance="a",revocable="false"}', values: '10 98x40' }
      - { series: 'tepui_master_memory_capacity_bytes{instance="a",revocable="false"}', values: '100x40' }
    alert_rule_test:
      - { eval_time: 20m, alertname: TepuiClusterFull, exp_alerts: [] }
      - eval_time: 32m
        alertname: TepuiClusterFull
        exp_alerts:
          - exp_labels: { severity: 'info', instance: 'a', revocable: 'false' }
            exp_annotations:
              summary: 'More than 95% of CPU or memory is allocated'
              description: 'New tasks may have to wait for resources. Run `tepui explain` for details.'
  - name: a certificate of a expires within 14 days
    interval: 1m
    input_series:
      - { series: 'tepui_certificate_expiry_timestamp_seconds{instance="a"}', values: '0x2 99999999x2 1000000x20' }
      - { series: 'tepui_certificate_managed{instance="a"}', values: '0x30' }
    alert_rule_test:
      - { eval_time: 4m, alertname: TepuiCertificateExpires, exp_alerts: [] }
      - eval_time: 20m
        alertname: TepuiCertificateExpires
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'A certificate of a expires within 14 days'
              description: 'Replace the file that its --tls_* or --peer_tls_* flags name.'
  - name: hosts do not renew their certificates
    interval: 1m
    input_series:
      - { series: 'tepui_master_hosts{instance="a",state="silent"}', values: '0x2 1x20' }
    alert_rule_test:
      - { eval_time: 4m, alertname: TepuiHostsDoNotRenew, exp_alerts: [] }
      - eval_time: 20m
        alertname: TepuiHostsDoNotRenew
        exp_alerts:
          - exp_labels: { severity: 'warning' }
            exp_annotations:
              summary: 'Hosts do not renew their certificates'
              description: 'Run `tepui host list` to see which, and start their unit tepui-host or remove them.'
  - name: the backups of a fail
    interval: 1m
    input_series:
      - { series: 'tepui_master_backup_failed{instance="a"}', values: '0x30' }
      - { series: 'tepui_master_backup_interval_seconds{instance="a"}', values: '120x30' }
      - { series: 'tepui_master_backup_timestamp_seconds{instance="a"}', values: '0+60x5 300x20' }
    alert_rule_test:
      - { eval_time: 8m, alertname: TepuiBackupFails, exp_alerts: [] }
      - eval_time: 20m
        alertname: TepuiBackupFails
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'The backups of a fail'
              description: 'Its log has the reason. Check --backup_dir and --backup_command.'
  - name: master a has less than 512 mib of free disk space
    interval: 1m
    input_series:
      - { series: 'tepui_master_disk_free_bytes{instance="a"}', values: '9999999999x5 1000x20' }
    alert_rule_test:
      - { eval_time: 4m, alertname: TepuiMasterDiskLow, exp_alerts: [] }
      - eval_time: 20m
        alertname: TepuiMasterDiskLow
        exp_alerts:
          - exp_labels: { severity: 'warning', instance: 'a' }
            exp_annotations:
              summary: 'Master a has less than 512 MiB of free disk space'
              description: 'A master stops when its disk is full and its reserve is used up.'
