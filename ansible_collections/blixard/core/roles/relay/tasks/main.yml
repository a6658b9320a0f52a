---
- name: Install Python's venv
  ansible.builtin.apt:
    name: [ca-certificates, python3-venv]
    install_recommends: false
    update_cache: true
    cache_valid_time: 3600

- name: Install Blixard
  ansible.builtin.include_role:
    name: blixard.core.node
    tasks_from: install.yml

# In check mode, a new host has no installation to inspect.
- name: Set up the relay
  ansible.builtin.include_tasks: service.yml
  when: blixard_installed.stat.exists or not ansible_check_mode
