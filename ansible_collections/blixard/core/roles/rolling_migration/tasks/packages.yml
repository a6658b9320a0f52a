---
- name: Update the package lists
  ansible.builtin.apt:
    update_cache: true
    cache_valid_time: 3600
  register: blixard_lists
  changed_when: false
  failed_when: false

- name: Simulate the upgrade
  ansible.builtin.command:
    argv: [apt-get, --simulate, --quiet, --with-new-pkgs, upgrade]
  environment:
    LC_ALL: C
  register: blixard_simulated
  changed_when: false
  failed_when: false
  check_mode: false
