---
- name: Form a new cluster
  ansible.builtin.include_role:
    name: blixard.core.cluster

- name: Create the networks, storage pools and backup stores
  ansible.builtin.include_role:
    name: blixard.core.node
    tasks_from: resources

- name: Import the VMs of each pool
  blixard.core.blixard_pool_import:
    name: "{{ item.name }}"
    node: "{{ blixard_recovery_node }}"
    old_cluster_is_off: true
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  vars:
    blixard_recovery_node: "{{ blixard_recovery_found.report.node | default(blixard_recovery_found.node) }}"
  loop: "{{ blixard_recovery_directory_pools }}"
  loop_control:
    label: "{{ item.name }}"
  throttle: 1 # the first host imports the VMs of a shared pool
  when:
    - not blixard_recovery_found.is_witness
    - blixard_recovery_node in item.nodes | default([blixard_recovery_node], true)
