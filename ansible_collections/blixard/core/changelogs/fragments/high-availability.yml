---
minor_changes:
  - blixard_vm, blixard_vms - add the options ``ha``, ``max_loss`` and ``on_crash``.
  - blixard_vm_info - return ``status.ha`` and ``status.crash_restarts``.
  - blixard_node_info - add the option ``include_witness``.
  - node role - add ``blixard_witness`` for a host that only votes, and ``blixard_fence_agents`` for clusters with BMCs.
  - cluster and rolling_migration roles - join, remove, upgrade and reboot a witness.
  - events event source - add the types ``lease_expired``, ``failover``, ``crash_restart``, ``vm_unprotected`` and ``vm_waiting``, and the rulebook ``report_ha``.
