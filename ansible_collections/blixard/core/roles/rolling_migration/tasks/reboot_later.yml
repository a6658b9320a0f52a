---
# An immediate reboot would end the run before it prints its report.
- name: Reboot the host in a minute
  ansible.builtin.command:
    argv: [sh, -c, "sleep {{ blixard_last_words_seconds }}; {{ blixard_reboot_command or 'systemctl reboot' }}"]
  async: 3600
  poll: 0
  changed_when: true

- name: Record that the next run must finish this host
  ansible.builtin.set_fact:
    blixard_reboots: true
