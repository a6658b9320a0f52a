---
- name: Simulate the upgrade to Debian 13
  ansible.builtin.script:
    cmd: release_upgrade.sh simulate
  register: blixard_simulated
  changed_when: false
  failed_when: false
  check_mode: false
