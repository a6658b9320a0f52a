---
minor_changes:
  - blixard_vm, blixard_vms - add the options ``disk_rate_limit``, ``disk_iops_limit`` and ``network_rate_limit``.
