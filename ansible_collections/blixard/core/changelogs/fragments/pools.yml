---
minor_changes:
  - blixard_vm, blixard_vms, blixard_volume - add the option ``pool``, which chooses a disk's storage pool and moves the disk.
  - blixard_vm_recover - fail over a VM on a shared pool, which needs no replica.
