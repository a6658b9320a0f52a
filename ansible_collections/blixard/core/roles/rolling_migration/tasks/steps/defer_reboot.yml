---
# An immediate reboot would end the run before it prints its report.
- name: Reboot the host in a minute
  ansible.builtin.command:
    argv: [sh, -c, "{{ blixard_step.script }}"]
  environment: "{{ blixard_host_environment }}"
  async: 3600
  poll: 0
  changed_when: true
