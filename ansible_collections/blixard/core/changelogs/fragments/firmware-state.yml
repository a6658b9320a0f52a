---
minor_changes:
  - >-
    blixard_backup - ``state=firmware_restored`` restores a lost TPM state or lost UEFI variables, and keeps the
    disks.
  - >-
    blixard_vm_recreate_disk - add ``firmware_state``, which gives up a lost TPM state or lost UEFI variables.
  - >-
    blixard_vm_info - return ``status.lost_firmware_state``.
