---
minor_changes:
  - blixard_vm_migrate - return ``operation.replica``, which says whether only the blocks that the target's replica lacks are sent.
