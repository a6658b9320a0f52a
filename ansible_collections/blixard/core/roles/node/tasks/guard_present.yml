---
- name: Check whether this version has a guard
  ansible.builtin.stat:
    path: "{{ blixard_home }}/share/blixard/systemd/blixard-guard.service"
  register: blixard_own_guard
