---
- name: Check that the host has rebooted
  ansible.builtin.command:
    argv: [cat, /proc/sys/kernel/random/boot_id, /root/boot_id]
  register: boots
  changed_when: false
  failed_when: boots.rc != 0 or boots.stdout_lines | unique | length != 2
