---
minor_changes:
  - blixard_vm_snapshot - VMs with UEFI firmware or a TPM can have snapshots (feature level 18).
  - blixard_vm_migrate - a VM with snapshots can be live-migrated (feature level 18).
