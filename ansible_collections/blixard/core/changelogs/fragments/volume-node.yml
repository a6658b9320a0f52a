---
minor_changes:
  - blixard_volume - add the option ``node``. A new volume follows its first VM.
  - blixard_vm - a detached volume on another node moves to the VM that attaches it.
  - blixard_node - ``all_vms`` also moves the detached volumes.
