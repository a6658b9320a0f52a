---
minor_changes:
  - blixard_network_info - also list cluster networks, with their definition in ``spec``.
  - blixard_vm, blixard_vms - check mode assumes that an earlier task creates a missing network.
  - node role - with nftables, let guests on VXLAN networks reach DHCP and DNS.
  - node role - install ``iproute2`` and ``nftables``, which cluster networks, security groups and rate limits need.
