---
minor_changes:
  - blixard_pool - warn if the path of a new pool already has the disks of another pool.
  - blixard_orphaned_disk_info - also list the orphans of a local pool.
