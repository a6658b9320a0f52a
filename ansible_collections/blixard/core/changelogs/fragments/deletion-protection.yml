---
minor_changes:
  - blixard_vm, blixard_vms, blixard_volume - add ``deletion_protection``, which makes ``state=absent``, ``purge`` and
    a restore with ``replace`` fail.
