---
# The end of this step deletes the guest that an earlier step has kept.
- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation: {}
