---
minor_changes:
  - >-
    Add the playbook ``blixard.core.recover_site``, which rebuilds a lost cluster and brings its VMs back, or
    rehearses that.
  - >-
    restore_etcd playbook - backups and cleanup are paused after the restore. Resume them with
    ``blixard_restore_pause``.
