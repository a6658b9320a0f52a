---
minor_changes:
  - node role - ``blixard_cluster_addresses`` gives a host a preferred cluster address and standby addresses on further
    networks.
  - blixard_cluster_info, blixard_node_info - members have ``standby_addresses``.
