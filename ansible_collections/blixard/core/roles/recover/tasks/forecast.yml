---
- name: List the best recovery point of each affected VM
  ansible.builtin.command:
    argv: >-
      {{ ['blixard', 'cluster', 'recovery', 'restore-vms', '--dry-run', '--output', 'json']
         + blixard_recovery_node_options }}
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_recovery_forecast
  changed_when: false
  check_mode: false
  when:
    - blixard_recovery_is_seed | bool and blixard_recovery.has_quorum and not blixard_recovery.obstacles
    - blixard_recovery_node_options | length > 0

- name: Look for the local pools on the reinstalled hosts
  ansible.builtin.find:
    paths: "{{ blixard_recovery_vms | map(attribute='local_pools') | map('dict2items') | flatten
      | map(attribute='value') | unique | list }}"
    patterns: blixard-local-*-{{ blixard_recovery_found.report.node | default(blixard_recovery_found.node) }}
    file_type: directory
  register: blixard_recovery_pools
  when: inventory_hostname in blixard_recovery.reinstalled.values()

- name: Record the pools that the host has
  ansible.builtin.set_fact:
    blixard_recovery_mounted: >-
      {{ blixard_recovery_pools.files | default([]) | map(attribute='path') | map('dirname') | list }}

- name: Add the VMs to the plan
  ansible.builtin.set_fact:
    blixard_recovery: >-
      {{ blixard_recovery | blixard.core.recovery_with_vms(
           blixard_recovery_vms,
           dict(ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'blixard_recovery_mounted')))) }}
  run_once: true
