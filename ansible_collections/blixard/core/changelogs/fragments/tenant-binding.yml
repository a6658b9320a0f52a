---
bugfixes:
  - >-
    blixard_backup_schedule, blixard_image, blixard_network, blixard_pool, blixard_security_group, blixard_token -
    ``state=absent``
    and ``state=pruned`` fail if the resource does not belong to the task's tenant. The tenant was ignored.
  - blixard_backup, blixard_vm_adopt, blixard_vm_import - fail if the VM or volume exists and belongs to another tenant.
minor_changes:
  - blixard_image, blixard_network, blixard_pool - warn if ``tenant`` takes the resource away from another tenant.
