---
release_summary: >-
  Backups of running VMs, by hand and by schedules, and copies of VMs on other nodes to recover them from.
