---
- name: Request a reboot, as a kernel update does
  ansible.builtin.copy:
    content: ""
    dest: /run/reboot-required
    mode: "0644"

- name: Record the host's current boot
  ansible.builtin.command:
    argv: [cp, /proc/sys/kernel/random/boot_id, /root/boot_id]
  changed_when: true
