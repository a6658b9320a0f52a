---
# The variables come from the survey in ../vars/surveys.yml.
- name: Back up VMs
  ansible.builtin.import_playbook: blixard.core.backup
  vars:
    # An imported playbook does not read the group_vars beside this file.
    blixard_job: AWX job {{ awx_job_id | default('unknown') }}
