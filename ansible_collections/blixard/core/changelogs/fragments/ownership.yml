---
bugfixes:
  - >-
    blixard_vms - a set no longer takes over a VM that has a key of ``selector`` with another value.
  - >-
    blixard_vms - ``purge`` with an empty list and no tenant fails if the selector matches the VMs of several tenants.
    It used to delete the VMs of the tenant ``default``.
  - >-
    blixard_backup, blixard_backup_info - with ``tenant``, a restore or a list of files no longer chooses another
    tenant's backup of the same name.
  - blixard_device_class - a serial number that YAML has read as a number causes a warning.
minor_changes:
  - blixard_vm - ``backups_from`` gives the backups and old disks of a transferred VM to its new tenant.
  - blixard_quota - the new limits ``image_size``, ``saved_memory`` and ``devices``.
  - recover_site role - a task shows which CA the saved keys install.
