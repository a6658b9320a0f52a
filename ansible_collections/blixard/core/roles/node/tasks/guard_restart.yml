---
- name: Write the guard's unit
  ansible.builtin.import_tasks: guard_settings.yml
  diff: false # the check has shown the diff

# Before the guard exits, the daemon disarms the node's VMs, so a restart freezes no guest.
- name: Restart the guard
  ansible.builtin.systemd_service:
    name: blixard-guard.service
    state: restarted
    daemon_reload: true
