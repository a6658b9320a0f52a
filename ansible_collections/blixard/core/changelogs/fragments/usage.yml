minor_changes:
  - blixard_vm_info, blixard_node_info - add the option ``usage``, which returns the CPU, memory, disk and network usage and its history.
