---
minor_changes:
  - blixard_vm_recover - add ``old_disk``, which returns a VM to the disks that it left in a failover.
  - blixard_old_disk, blixard_vm, blixard_vms - add ``data_lost``, without which an old disk or a replica
    is not deleted while it is the best reachable copy of its VM.
