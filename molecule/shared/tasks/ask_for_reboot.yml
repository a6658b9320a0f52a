---
- name: Ask for a reboot, as a new kernel does
  ansible.builtin.copy:
    content: ""
    dest: /run/reboot-required
    mode: "0644"

- name: Note the host's boot
  ansible.builtin.command:
    argv: [cp, /proc/sys/kernel/random/boot_id, /root/boot_id]
  changed_when: true
