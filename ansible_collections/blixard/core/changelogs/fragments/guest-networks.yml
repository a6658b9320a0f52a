---
minor_changes:
  - blixard_vm, blixard_vms - add ``dhcp_identifier``, which a clone gets as ``mac``.
  - blixard_vm - an empty ``network_config`` removes the configuration of a VM that gets a static address.
  - blixard_vm - warn about new user data, keys, passwords or packages for a guest that has booted.
