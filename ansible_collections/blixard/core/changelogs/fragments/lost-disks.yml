---
minor_changes:
  - blixard_backup - add ``keep_volumes``, and restore a lost volume in place with ``state=disk_restored``.
  - blixard_vm_info - return ``status.root_disk_lost`` and ``status.lost_volumes``.
