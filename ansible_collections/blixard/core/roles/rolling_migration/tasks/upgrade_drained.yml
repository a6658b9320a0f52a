---
- name: Upgrade
  ansible.builtin.include_tasks: upgrade.yml

- name: Check again whether the host needs a reboot
  ansible.builtin.include_tasks: why.yml
