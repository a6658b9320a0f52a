---
# A node that an operator has cordoned stays cordoned, and the protection that depends on the node cannot recover.
- name: Wait until replicas and high availability have recovered
  blixard.core.blixard_node_health_info:
    name: "{{ blixard_member }}"
    baseline: "{{ blixard_baseline }}"
    scope: protection
    accept: "{{ blixard_accepted }}"
    wait_timeout: "{{ blixard_recovery_timeout }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_compared
  when: not blixard_taken_out

- name: Compare the protection of the VMs with the baseline
  ansible.builtin.fail:
    msg: >-
      the VMs have not recovered within {{ blixard_recovery_timeout }} s: {{ blixard_compared.msg }}.
      {{ blixard_accept_advice }}
  when: blixard_compared.regressions | default([]) | length > 0
