---
bugfixes:
  - >-
    rolling_migration role - ``blixard_drain_timeout`` and ``blixard_return_timeout`` default to ``0``, which means
    no deadline. The deadline of one hour cancelled the migrations of large guests.
  - >-
    blixard_vm_migrate, blixard_node, blixard_cluster, blixard_operation_wait, blixard_operation_info -
    ``wait_timeout`` can exceed a day, and defaults to a week instead of an hour, which was too short for large
    guests.
