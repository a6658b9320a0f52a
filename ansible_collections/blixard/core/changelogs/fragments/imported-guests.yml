---
minor_changes:
  - blixard_vm, blixard_vms - add ``cloud_init_seed``.
bugfixes:
  - blixard_vm_import, blixard_vm_adopt - keep the guest's addresses, SSH host keys, passwords and interface names.
  - live_import role - send no zeros, and warn about the snapshots whose revert removes the source VM's lock.
  - live_import role - wait for an address by default if the source VM's guest agent reports one.
  - blixard_vm_import - do not send the zeros of an uncompressed archive.
