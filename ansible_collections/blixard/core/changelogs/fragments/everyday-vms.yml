---
minor_changes:
  - blixard_vm, blixard_vms - ``wait_for`` accepts ``cloud_init``, which fails with cloud-init's errors.
