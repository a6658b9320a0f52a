---
- name: Stop the guard
  ansible.builtin.systemd_service:
    name: blixard-guard.service
    enabled: false
    state: stopped
  register: blixard_guard_stopped
