---
- name: Upgrade to this checkout
  ansible.builtin.import_playbook: ../../playbooks/rolling_upgrade.yml
  vars:
    blixard_wheel: "{{ lookup('fileglob', scratch ~ '/dist/new/*.whl') }}"
