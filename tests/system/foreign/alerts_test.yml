# Input for `promtool test rules`. Checks each alert at a time when it fires and at a time when it does not.
rule_files: [alerts.yml]
tests:
  # The leader changes from n1 to n2, with a gap of one scrape.
  - interval: 1m
    input_series:
      - {series: 'blixard_cluster_problem{job="blixard", instance="n1", kind="vm_down", subject="vm/a", severity="critical"}', values: 1x3 stale}
      - {series: 'blixard_cluster_problem{job="blixard", instance="n2", kind="vm_down", subject="vm/a", severity="critical"}', values: _x5 1x5 stale}
      - {series: 'blixard_cluster_problem{job="blixard", instance="n1", kind="old_disk", subject="old-disk/1", severity="info"}', values: 1x20}
    alert_rule_test:
      - alertname: BlixardProblem
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: blixard, kind: vm_down, subject: vm/a, severity: critical}
            exp_annotations: {summary: "vm/a: vm_down. blixard status shows the remedy"}
      - {alertname: BlixardProblem, eval_time: 15m}
  - interval: 1m
    input_series:
      - {series: 'blixard_cluster_backups_overdue{job="blixard", instance="n1", schedule="nightly"}', values: 2x60}
      - {series: 'blixard_cluster_backups_overdue{job="blixard", instance="n2", schedule="nightly"}', values: 2x60}
      - {series: 'blixard_cluster_backups_overdue{job="blixard", instance="n1", schedule="hourly"}', values: 1x9 0x50}
      - {series: 'blixard_cluster_scheduled_vms{job="blixard", schedule="hourly", state="missing"}', values: 1x90}
      - {series: 'blixard_cluster_scheduled_vms{job="blixard", schedule="nightly", state="waiting"}', values: 9x90}
      - {series: 'blixard_backup_store_damaged_backups{job="blixard", instance="n1", store="nas"}', values: 3x60}
      - {series: 'blixard_backup_store_damaged_backups{job="blixard", instance="n1", store="local"}', values: 0x60}
      - {series: 'blixard_backup_drill_passed{job="blixard", instance="n1", vm="web1"}', values: 0x60}
      - {series: 'blixard_backup_drill_passed{job="blixard", instance="n1", vm="web2"}', values: 1x60}
      - {series: 'blixard_cluster_offsite_overdue{job="blixard", instance="n1", bucket="far"}', values: 1x60}
    alert_rule_test:
      - alertname: BlixardBackupDamaged
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: blixard, store: nas}
            exp_annotations: {summary: "Backups in store nas that cannot be restored: 3"}
      - {alertname: BlixardBackupDamaged, eval_time: 8m}
      - alertname: BlixardRestoreDrillFailed
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: blixard, vm: web1}
            exp_annotations: {summary: "A backup of VM web1 has failed its restore drill"}
      - alertname: BlixardOffsiteCopyOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: blixard, bucket: far}
            exp_annotations: {summary: "The off-site copy in bucket far is overdue"}
      - {alertname: BlixardOffsiteCopyOverdue, eval_time: 8m}
      - alertname: BlixardBackupOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: blixard, schedule: nightly}
            exp_annotations: {summary: "VMs whose backup by schedule nightly is overdue: 2"}
      - {alertname: BlixardBackupOverdue, eval_time: 8m}
      - alertname: BlixardScheduledVmMissing
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, job: blixard, schedule: hourly}
            exp_annotations: {summary: "Schedule hourly names a VM that does not exist; it may have been renamed"}
      - {alertname: BlixardScheduledVmMissing, eval_time: 30m}
  - interval: 1m
    input_series:
      - {series: 'up{job="blixard", instance="n1"}', values: 0x60}
      - {series: 'up{job="blixard", instance="n2"}', values: 1x60}
      - {series: 'up{job="other", instance="n3"}', values: 0x60}
    alert_rule_test:
      - alertname: BlixardNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: blixard, instance: n1}
            exp_annotations: {summary: "n1 is unreachable"}
      - {alertname: BlixardNodeDown, eval_time: 1m}
  - interval: 1m
    input_series:
      - {series: 'blixard_consensus_has_leader{instance="n1"}', values: 1 1 0x60}
      - {series: 'blixard_consensus_has_leader{instance="n2"}', values: 1x3 0 1x60}
    alert_rule_test:
      - alertname: BlixardNoLeader
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1}
            exp_annotations: {summary: "n1 has no leader and cannot accept changes"}
      - {alertname: BlixardNoLeader, eval_time: 2m}
  - interval: 1m
    input_series:
      - {series: 'blixard_store_free_bytes{instance="n1"}', values: 1024x60}
      - {series: 'blixard_store_used_bytes{instance="n1"}', values: 10240x60}
      - {series: 'blixard_store_free_bytes{instance="n2"}', values: 2048x60}
      - {series: 'blixard_store_used_bytes{instance="n2"}', values: 10240x60}
    alert_rule_test:
      - alertname: BlixardStoreNearlyFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations: {summary: "n1 has only 1kiB of free space for images"}
      - {alertname: BlixardStoreNearlyFull, eval_time: 10m}
  - interval: 1m
    input_series:
      - {series: 'blixard_images_damaged{instance="n1"}', values: 1x60}
      - {series: 'blixard_images_damaged{instance="n2"}', values: 1x10 0x50}
    alert_rule_test:
      - alertname: BlixardImageDamaged
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations: {summary: "n1 has a damaged image that is not being repaired"}
      - {alertname: BlixardImageDamaged, eval_time: 10m}
  - interval: 1m
    input_series:
      - {series: 'blixard_certificate_end_timestamp_seconds{instance="n1", certificate="node"}', values: 1210200x60}
      - {series: 'blixard_certificate_end_timestamp_seconds{instance="n1", certificate="ca"}', values: 99999999x60}
    alert_rule_test:
      - alertname: BlixardCertificateEnds
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, certificate: node}
            exp_annotations: {summary: "The node certificate of n1 expires within 14 days"}
      - {alertname: BlixardCertificateEnds, eval_time: 5m}
  - interval: 1m
    input_series:
      - {series: 'blixard_clock_offset_seconds{instance="n1", member="n3"}', values: -30x60}
      - {series: 'blixard_clock_offset_seconds{instance="n2", member="n3"}', values: -30x60}
      - {series: 'blixard_clock_offset_seconds{instance="n2", member="n1"}', values: 1x60}
    alert_rule_test:
      - alertname: BlixardClockOff
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, member: n3}
            exp_annotations: {summary: "The clock of n3 is off by 30 s"}
      - {alertname: BlixardClockOff, eval_time: 2m}
  - interval: 1m
    input_series:
      - {series: 'blixard_consensus_flush_seconds_sum{instance="n1", device="/dev/sda2"}', values: 0+32x60}
      - {series: 'blixard_consensus_flush_seconds_count{instance="n1", device="/dev/sda2"}', values: 0+64x60}
      - {series: 'blixard_consensus_flush_seconds_sum{instance="n2", device="/dev/sda2"}', values: 0+1x60}
      - {series: 'blixard_consensus_flush_seconds_count{instance="n2", device="/dev/sda2"}', values: 0+64x60}
    alert_rule_test:
      - alertname: BlixardLogDiskSlow
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, device: /dev/sda2}
            exp_annotations: {summary: "A flush of the Raft log on /dev/sda2 of n1 takes 500ms"}
      - {alertname: BlixardLogDiskSlow, eval_time: 2m}
  - interval: 1m
    input_series:
      - {series: 'blixard_node_vms{instance="n1", state="failed"}', values: 2x60}
      - {series: 'blixard_node_vms{instance="n1", state="running"}', values: 5x60}
    alert_rule_test:
      - alertname: BlixardVmFailed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, state: failed}
            exp_annotations: {summary: "VMs have failed on n1: 2"}
      - {alertname: BlixardVmFailed, eval_time: 2m}
  - interval: 1m
    input_series:
      - {series: 'blixard_migrations_total{instance="n1", result="failed"}', values: _x20 1x40}
      - {series: 'blixard_migrations_total{instance="n1", result="completed"}', values: 0+1x60}
    alert_rule_test:
      - alertname: BlixardMoveFailed
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, result: failed}
            exp_annotations: {summary: "A VM could not be migrated from n1"}
      - {alertname: BlixardMoveFailed, eval_time: 50m}
  - interval: 1m
    input_series:
      - {series: 'blixard_migrations_overdue{instance="n1"}', values: 0 1 0 1x10}
    alert_rule_test:
      - {alertname: BlixardMigrationOverdue, eval_time: 4m}
      - alertname: BlixardMigrationOverdue
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "A migration is waiting for a node: blixard operation list --running shows the remedy"}
  - interval: 1m
    input_series:
      - {series: 'blixard_requests_total{instance="n1", method="StopVm", code="internal"}', values: 1x20 2x40}
      - {series: 'blixard_requests_total{instance="n1", method="StopVm", code="ok"}', values: 0+1x60}
    alert_rule_test:
      - alertname: BlixardDefect
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, method: StopVm, code: internal}
            exp_annotations: {summary: "StopVm failed with an internal error on n1"}
      - {alertname: BlixardDefect, eval_time: 50m}
  - name: frozen guests are reported at once, for their node
    interval: 1m
    input_series:
      - {series: 'blixard_ha_frozen_guests{job="blixard", instance="n1"}', values: 0 0 2x5}
    alert_rule_test:
      - {alertname: BlixardHaGuestsFrozen, eval_time: 1m}
      - alertname: BlixardHaGuestsFrozen
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: blixard, instance: n1}
            exp_annotations: {summary: "Guests that are frozen because n1 has no lease: 2"}
  - name: a split brain is reported at once, and once for the cluster
    interval: 1m
    input_series:
      - {series: 'blixard_cluster_split_brains{job="blixard", instance="n1"}', values: 0 0 1x5}
      - {series: 'blixard_cluster_split_brains{job="blixard", instance="n2"}', values: 0 0 1x5}
    alert_rule_test:
      - {alertname: BlixardSplitBrain, eval_time: 1m}
      - alertname: BlixardSplitBrain
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: blixard}
            exp_annotations:
              summary: "VMs that kept running on their old host after a failover: 1"

  - interval: 1m
    input_series:
      - {series: 'blixard_cluster_protected_vms{job="blixard", instance="n1", copies="late"}', values: 0 0 2x60}
      - {series: 'blixard_cluster_protected_vms{job="blixard", instance="n2", copies="late"}', values: 0 0 2x60}
      - {series: 'blixard_cluster_protected_vms{job="blixard", instance="n1", copies="in_time"}', values: 5x60}
    alert_rule_test:
      - alertname: BlixardCopyTooOld
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: blixard}
            exp_annotations: {summary: "VMs whose replicas are too old or missing: 2"}
      - {alertname: BlixardCopyTooOld, eval_time: 6m}
  - interval: 1m
    input_series:
      - {series: 'blixard_cluster_damaged_vms{job="blixard", instance="n1", part="disk"}', values: 0 0 1x60}
      - {series: 'blixard_cluster_damaged_vms{job="blixard", instance="n1", part="replica"}', values: 0x60}
      - {series: 'blixard_standby_damage_found_total{job="blixard", instance="n2"}', values: 0 0 1x60}
    alert_rule_test:
      - alertname: BlixardVmDamaged
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: blixard, part: disk}
            exp_annotations: {summary: "VMs with a damaged disk: 1"}
      - alertname: BlixardReplicaDamageFound
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: blixard, instance: n2}
            exp_annotations: {summary: "A replica on n2 failed verification: check its storage"}
      - {alertname: BlixardVmDamaged, eval_time: 1m}
      - {alertname: BlixardReplicaDamageFound, eval_time: 1m}

  - interval: 1m
    input_series:
      - {series: 'blixard_cluster_ha_vms{job="blixard", instance="n1", state="waiting"}', values: 0 0 2x90}
      - {series: 'blixard_cluster_ha_vms{job="blixard", instance="n1", state="unprotected"}', values: 0 0 2x90}
      - {series: 'blixard_cluster_ha_critical_hosts{job="blixard", instance="n1"}', values: 0 0 2x90}
      - {series: 'blixard_cluster_ha_armed{job="blixard", instance="n1"}', values: 1 1 0x90}
    alert_rule_test:
      - {alertname: BlixardHaVmWaiting, eval_time: 1m}
      - alertname: BlixardHaVmWaiting
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: blixard}
            exp_annotations: {summary: "VMs that are down and cannot fail over: 2"}
      - {alertname: BlixardHaVmUnprotected, eval_time: 10m}
      - alertname: BlixardHaVmUnprotected
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: blixard}
            exp_annotations: {summary: "VMs with high availability that would not fail over: 2"}
      - {alertname: BlixardHaWouldNotSurvive, eval_time: 10m}
      - alertname: BlixardHaWouldNotSurvive
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: blixard}
            exp_annotations: {summary: "Hosts whose loss the VMs with high availability would not survive: 2"}
      - {alertname: BlixardHaDisarmed, eval_time: 50m}
      - alertname: BlixardHaDisarmed
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, job: blixard}
            exp_annotations: {summary: "High availability is disarmed in the whole cluster"}

  - interval: 1m
    input_series:
      - {series: 'blixard_cluster_witness_reachable{job="blixard", instance="n1", member="w"}', values: 1 1 0x60}
      - {series: 'blixard_cluster_bmc_verified{job="blixard", instance="n1", member="n2"}', values: 1 1 0x60}
      - {series: 'blixard_vm_crash_restarts_total{job="blixard", instance="n1"}', values: 0 1x20 2+1x40}
    alert_rule_test:
      - {alertname: BlixardWitnessUnreachable, eval_time: 5m}
      - alertname: BlixardWitnessUnreachable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: blixard, member: w}
            exp_annotations: {summary: "The witness w does not respond"}
      - {alertname: BlixardBmcNotVerified, eval_time: 20m}
      - alertname: BlixardBmcNotVerified
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: blixard, member: n2}
            exp_annotations: {summary: "The BMC of n2 is not verified, and is not used for fencing"}
      - {alertname: BlixardGuestsCrashRepeatedly, eval_time: 20m}
      - alertname: BlixardGuestsCrashRepeatedly
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: blixard, instance: n1}
            exp_annotations: {summary: "Guests on n1 keep crashing"}
