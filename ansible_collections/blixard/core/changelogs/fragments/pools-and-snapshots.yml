---
minor_changes:
  - blixard_vm_snapshot - add ``disk_only``, which takes a snapshot of a running VM without its memory.
  - blixard_backup - add ``pool``, the storage pool for a restored VM or disk.
