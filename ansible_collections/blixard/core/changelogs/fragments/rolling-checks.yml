---
minor_changes:
  - blixard_node_health_info - add the option ``inspect_host`` and the scope ``in_service``.
  - rolling_migration - compare all changed hosts before each disruptive step and at the end, including their links,
    software RAID arrays and failed units. Add ``blixard_soak_time``, ``blixard_approved_hosts``
    and ``blixard_check_host``.
bugfixes:
  - rolling_migration - do not reboot a host with unfinished packages or a damaged initramfs, and fail if the reason for
    a reboot remains.
  - rolling_migration - check mode uses current package lists, and names the packages.
  - rolling_migration - ask Ceph through ``cephadm shell`` on a host with cephadm's daemons.
