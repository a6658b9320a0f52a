---
- name: Wait until the host has booted
  ansible.builtin.wait_for_connection:
    timeout: "{{ blixard_reboot_timeout }}"
  register: blixard_booted
  failed_when: false # the preflight checks report the problems of all hosts together

- name: Wait until the node has caught up with the cluster
  blixard.core.blixard_node_info:
    name: "{{ blixard_member }}"
    include_witness: true
    wait: true
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"
  failed_when: false
  ignore_unreachable: true
