# Prometheus alerting rules. They assume that the scrape job is named blixard.
groups:
  - name: blixard
    rules:
      # One alert for each problem that blixard status lists. The range bridges a change of leader.
      - alert: BlixardProblem
        expr: max by (job, kind, subject, severity, tenant) (max_over_time(blixard_cluster_problem{severity!="info"}[2m]))
        for: 5m
        annotations:
          summary: "{{ $labels.subject }}: {{ $labels.kind }}. blixard status shows the remedy"
      - alert: BlixardNodeDown
        expr: up{job="blixard"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
      - alert: BlixardNoLeader
        expr: blixard_consensus_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader and cannot accept changes"
      - alert: BlixardLogDiskSlow
        expr: rate(blixard_consensus_flush_seconds_sum[5m]) / rate(blixard_consensus_flush_seconds_count[5m]) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A flush of the Raft log on {{ $labels.device }} of {{ $labels.instance }} takes {{ $value | humanizeDuration }}"
      - alert: BlixardStoreNearlyFull
        expr: blixard_store_free_bytes <= 0.1 * (blixard_store_free_bytes + blixard_store_used_bytes)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free space for images"
      - alert: BlixardImageDamaged
        expr: blixard_images_damaged > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a damaged image that is not being repaired"
      - alert: BlixardCertificateEnds
        expr: blixard_certificate_end_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 14 days"
      - alert: BlixardClockOff
        expr: max by (job, member) (abs(blixard_clock_offset_seconds)) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.member }} is off by {{ $value }} s"
      - alert: BlixardVmFailed
        expr: blixard_node_vms{state="failed"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "VMs have failed on {{ $labels.instance }}: {{ $value }}"
      - alert: BlixardCopyTooOld
        expr: max by (job) (blixard_cluster_protected_vms{copies="late"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "VMs whose replicas are too old or missing: {{ $value }}"
      - alert: BlixardSplitBrain
        expr: max by (job) (blixard_cluster_split_brains) > 0
        labels: {severity: critical}
        annotations:
          summary: "VMs that kept running on their old host after a failover: {{ $value }}"
      - alert: BlixardHaVmWaiting
        expr: max by (job) (blixard_cluster_ha_vms{state="waiting"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "VMs that are down and cannot fail over: {{ $value }}"
      - alert: BlixardHaGuestsFrozen
        expr: blixard_ha_frozen_guests > 0
        labels: {severity: critical}
        annotations:
          summary: "Guests that are frozen because {{ $labels.instance }} has no lease: {{ $value }}"
      - alert: BlixardHaVmUnprotected
        expr: max by (job) (blixard_cluster_ha_vms{state="unprotected"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "VMs with high availability that would not fail over: {{ $value }}"
      - alert: BlixardHaWouldNotSurvive
        expr: max by (job) (blixard_cluster_ha_critical_hosts) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Hosts whose loss the VMs with high availability would not survive: {{ $value }}"
      - alert: BlixardHaDisarmed
        expr: max by (job) (blixard_cluster_ha_armed) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "High availability is disarmed in the whole cluster"
      - alert: BlixardWitnessUnreachable
        expr: min by (job, member) (blixard_cluster_witness_reachable) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The witness {{ $labels.member }} does not respond"
      - alert: BlixardBmcNotVerified
        expr: max by (job, member) (blixard_cluster_bmc_verified) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The BMC of {{ $labels.member }} is not verified, and is not used for fencing"
      - alert: BlixardGuestsCrashRepeatedly
        expr: increase(blixard_vm_crash_restarts_total[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "Guests on {{ $labels.instance }} keep crashing"
      - alert: BlixardVmDamaged
        expr: max by (job, part) (blixard_cluster_damaged_vms) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "VMs with a damaged {{ $labels.part }}: {{ $value }}"
      - alert: BlixardReplicaDamageFound
        expr: increase(blixard_standby_damage_found_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A replica on {{ $labels.instance }} failed verification: check its storage"
      - alert: BlixardBackupOverdue
        expr: max by (job, schedule) (blixard_cluster_backups_overdue) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "VMs whose backup by schedule {{ $labels.schedule }} is overdue: {{ $value }}"
      - alert: BlixardBackupDamaged
        expr: max by (job, store) (blixard_backup_store_damaged_backups) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Backups in store {{ $labels.store }} that cannot be restored: {{ $value }}"
      - alert: BlixardRestoreDrillFailed
        expr: min by (job, vm) (blixard_backup_drill_passed) == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "A backup of VM {{ $labels.vm }} has failed its restore drill"
      - alert: BlixardOffsiteCopyOverdue
        expr: max by (job, bucket) (blixard_cluster_offsite_overdue) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The off-site copy in bucket {{ $labels.bucket }} is overdue"
      - alert: BlixardScheduledVmMissing
        expr: max by (job, schedule) (blixard_cluster_scheduled_vms{state="missing"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Schedule {{ $labels.schedule }} names a VM that does not exist; it may have been renamed"
      # A counter series is created by its first event, which increase() misses. The second clause catches it.
      - alert: BlixardMoveFailed
        expr: >
          increase(blixard_migrations_total{result="failed"}[15m]) > 0
          or (blixard_migrations_total{result="failed"} unless blixard_migrations_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "A VM could not be migrated from {{ $labels.instance }}"
      - alert: BlixardMigrationOverdue
        expr: max(blixard_migrations_overdue) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A migration is waiting for a node: blixard operation list --running shows the remedy"
      - alert: BlixardDefect
        expr: >
          increase(blixard_requests_total{code="internal"}[15m]) > 0
          or (blixard_requests_total{code="internal"} unless blixard_requests_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.method }} failed with an internal error on {{ $labels.instance }}"
