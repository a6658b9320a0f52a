---
minor_changes:
  - blixard_vm, blixard_vms - add the option ``security_groups``.
  - node role - with nftables, a reload of the host's firewall keeps the security groups, also while the daemon is stopped.
