---
# apt refuses to upgrade until an interrupted upgrade has been completed.
- name: Complete an interrupted upgrade
  ansible.builtin.command:
    argv: [dpkg, --configure, --pending]
  environment:
    DEBIAN_FRONTEND: noninteractive
  register: blixard_finished
  changed_when: blixard_finished.stdout | length > 0
  until: blixard_finished.rc == 0 or 'lock' not in blixard_finished.stderr
  retries: 30
  delay: 10
  timeout: "{{ blixard_task_timeout }}"

- name: Upgrade the packages
  ansible.builtin.apt:
    upgrade: safe
    force_apt_get: true
    lock_timeout: 300
  register: blixard_upgraded
  timeout: "{{ blixard_task_timeout }}"
