---
minor_changes:
  - blixard_vm, blixard_vms - add ``generation_id``, ``smbios_uuid``, ``smbios_serial`` and ``secure_boot_2023``.
  - blixard_vm, blixard_vms - add ``bus`` to the entries of ``disks``.
  - blixard_vm_import - keep the SMBIOS UUID, the serial number and the bus of each disk.
bugfixes:
  - blixard_vm_import - keep the boot disk, firmware, buses and MAC addresses of an oVirt or RHV export.
