---
- name: List the VMs of all nodes
  blixard.core.blixard_vm_info:
  environment: "{{ blixard_host_environment }}"
  register: blixard_elsewhere
