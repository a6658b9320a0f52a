---
minor_changes:
  - blixard_vm_recover - also fail over a VM that is down on a reachable node, because of
    a lost pool, a full disk or a hung libvirtd.
  - blixard_cluster_info - each node has ``faults``, which says why the node is unhealthy.
bugfixes:
  - blixard_ha_info - a VM that is down is no longer reported as ``protected``.
