---
# The variables come from the survey in ../vars/surveys.yml.
- name: Restore a VM
  ansible.builtin.import_playbook: blixard.core.restore
