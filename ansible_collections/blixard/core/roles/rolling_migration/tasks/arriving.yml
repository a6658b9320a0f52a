---
- name: List the VMs of all nodes
  blixard.core.blixard_vm_info:
  register: blixard_elsewhere
