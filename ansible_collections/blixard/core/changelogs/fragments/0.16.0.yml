---
release_summary: RBD pools, off-site copies, restore drills, notifications and load balancing.
minor_changes:
  - blixard_pool - add ``driver`` and the ``ceph_*`` options, which define an RBD pool.
  - node role - add ``blixard_ceph``, which installs Ceph's client and QEMU's RBD driver.
  - blixard_backup - add ``detach``, which returns once the backup has started.
  - blixard_backup_schedule - add ``drill``, which boots the backups at an interval.
  - blixard_cluster - add ``balance_mode``, ``balance_threshold``, ``balance_moves_per_hour`` and ``by_load``.
  - blixard_operation_info - add ``with_backups``.
