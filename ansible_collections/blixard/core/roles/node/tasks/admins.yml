---
# The module user would create a mistyped account.
- name: Look up the administrators' accounts
  ansible.builtin.command:
    argv: [id, --, "{{ item }}"]
  loop: "{{ blixard_admins | blixard.core.as_list | reject('eq', 'root') | list }}"
  changed_when: false
  check_mode: false

- name: Add the administrators to the daemon's group
  ansible.builtin.user:
    name: "{{ item }}"
    groups: ["{{ blixard_settings.node.group | default('blixard', true) }}"]
    append: true
    create_home: false
  loop: "{{ blixard_admins | blixard.core.as_list | reject('eq', 'root') | list }}"
