---
- name: Clean up
  ansible.builtin.import_tasks: ../remove_leftovers.yml

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation: {}
