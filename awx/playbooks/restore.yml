---
# The variables come from the survey in ../vars/surveys.yml.
- name: Restore a VM
  ansible.builtin.import_playbook: blixard.core.restore
  vars:
    # An imported playbook does not read the group_vars beside this file.
    blixard_job: AWX job {{ awx_job_id | default('unknown') }}
