---
minor_changes:
  - blixard_cluster_info - ``old_disks`` and ``old_disk_bytes`` count what recovered VMs have left on their old hosts.
