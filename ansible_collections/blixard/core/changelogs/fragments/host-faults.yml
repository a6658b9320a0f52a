---
minor_changes:
  - blixard_network, blixard_network_info - return the nodes with a degraded bond or a smaller MTU as ``degraded``.
  - node - accept the traffic of bridged guests in nftables, ufw and iptables (``blixard_accept_bridged_traffic``).
bugfixes:
  - node - give each host its own UUID in libvirt. Hosts with the same firmware UUID could not migrate live.
