---
- name: Wait until etcd has quorum without this host
  ansible.builtin.command:
    argv: "{{ blixard_step.command }}"
  changed_when: false
