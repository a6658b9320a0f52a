---
minor_changes:
  - blixard_vm - add the option ``user``, which names the image's default user.
  - blixard_vm - add the option ``dns_servers``.
  - blixard_vm - ``description`` may have several lines.
  - blixard_node, blixard_node_info - return ``reserved_memory_mib`` in a node's ``load``.
