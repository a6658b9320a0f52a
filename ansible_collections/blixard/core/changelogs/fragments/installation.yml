---
minor_changes:
  - blixard_vm, blixard_vms - a new VM without ``image`` gets an empty root disk, if it has ``disk`` and either
    ``cdrom`` or network boot.
  - blixard_vm, blixard_vms - add the options ``boot_order`` and ``cpu_model``.
  - blixard_image - the returned image has ``is_iso``. The task reports one change when it marks an ISO file that an
    older version imported.
