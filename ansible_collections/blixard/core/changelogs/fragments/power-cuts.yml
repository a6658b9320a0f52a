---
minor_changes:
  - shutdown playbook - new. It stops all guests in reverse start order within a time budget, and powers the hosts off.
  - blixard_ha - ``end_wait`` stops waiting for hosts that are missing since their shutdown or an outage of the cluster.
  - blixard_ha_info - returns ``wait_seconds`` for each VM, and ``is_awaited`` for each node.
