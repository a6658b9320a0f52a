---
minor_changes:
  - blixard_pool - add the options ``ceph_data_pool``, ``ceph_namespace`` and ``ceph_secure``.
