---
# The variables come from the survey in ../vars/surveys.yml.
- name: Back up VMs
  ansible.builtin.import_playbook: blixard.core.backup
