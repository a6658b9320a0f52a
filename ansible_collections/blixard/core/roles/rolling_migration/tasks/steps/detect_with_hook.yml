---
- name: Detect whether the host needs a reboot
  ansible.builtin.include_tasks:
    file: "{{ blixard_reboot_check_tasks | realpath }}"
