---
minor_changes:
  - blixard_vm_recover - add the option ``keep_disks``, which accepts disks that have gone back in time.
  - blixard_vm_info - return ``status.rolled_back``.
  - blixard_pool_info - return ``empty`` for each node.
