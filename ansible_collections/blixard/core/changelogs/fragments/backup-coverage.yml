---
minor_changes:
  - blixard_vm_info - return each VM's last backup in ``status.backup``, and the list ``without_backup_schedule``.
  - blixard_vm, blixard_vms, blixard_backup_schedule - warn if a change leaves a VM without a backup schedule.
