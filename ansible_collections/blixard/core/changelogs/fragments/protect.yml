---
minor_changes:
  - blixard_vm, blixard_vms - ``protect`` keeps copies of a VM's disks on other nodes, and ``status.protection`` of
    each VM says how old they are.
