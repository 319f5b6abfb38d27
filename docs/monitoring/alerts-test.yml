# A case for each alert: when it is quiet, and when it fires, with every word that it says.
#   promtool test rules docs/monitoring/alerts-test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a leader that steps down, and then nobody who answers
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
              summary: 'No master leads'
              description: 'Tasks go on, and nothing new starts. `tepui master list` says who is missing: more than half of the masters have to run and reach each other.'
      - eval_time: 20m
        alertname: TepuiNoLeader
        exp_alerts:
          - exp_labels: { severity: 'critical' }
            exp_annotations:
              summary: 'No master leads'
              description: 'Tasks go on, and nothing new starts. `tepui master list` says who is missing: more than half of the masters have to run and reach each other.'
  - name: a master that is away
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
              summary: 'Master a does not answer'
              description: 'The others go on without it as long as they are more than half.'
  - name: an election a minute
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
              summary: 'The masters had 4 elections in ten minutes'
              description: 'The log says in one line each what began them; docs/operating.md, "Why did the leader change?", what helps.'
  - name: slow disks, of which that of the leader counts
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
              summary: 'A write of the masters'' log takes 800ms'
              description: 'Every decision waits for it. The disk of a majority of the masters, or the network between them, is slow.'
  - name: a diverged state that was replaced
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
              description: 'It replaces its state with a snapshot. See "State divergence" in docs/high-availability.md.'
  - name: a panic that cost one connection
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
              summary: 'Master a has found a mistake of its own'
              description: 'It went on. Its log has what the developers need.'
  - name: allocations that take two seconds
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
              summary: 'An allocation takes 2s'
              description: 'Frameworks wait that long for their offers.'
  - name: agents that are away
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
              description: 'Their tasks may go on or not. `tepui agents` names them.'
  - name: an agent that no master takes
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
              summary: 'Agent a runs and is registered nowhere'
              description: 'Its log says why. It gets no tasks meanwhile.'
  - name: a Docker engine that fails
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
              summary: 'Containers do not start on a'
              description: 'The Docker engine, the registry or the disk of this agent fails; the tasks'' messages say which.'
  - name: a disk that fills up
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
              summary: 'The disk of a fills up'
              description: 'Sandboxes of ended tasks are removed after 30m 0s to make room.'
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
              summary: '90 tasks failed in ten minutes, more than a fifth of those that ended'
              description: 'Where it was more than the exit status of a program, tepui_master_tasks_ended_by_reason_total has the reason.'
  - name: few of very many tasks fail
    interval: 1m
    input_series:
      - { series: 'tepui_master_tasks_ended_total{instance="a",state="failed"}', values: '0+10x20' }
      - { series: 'tepui_master_tasks_ended_total{instance="a",state="finished"}', values: '0+100x20' }
    alert_rule_test:
      - { eval_time: 15m, alertname: TepuiTasksFail, exp_alerts: [] }
  - name: a framework that went away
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
              description: 'Their tasks end when the failover timeout of the framework does.'
  - name: memory that has been given away, and processors that have not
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
              summary: 'Tasks have been given nearly all processors, or all memory'
              description: 'New ones will wait. `tepui explain` says for what.'
