---
# The variables come from the survey in ../vars/surveys.yml.
# Text answers are read with the lookup blixard.core.answer, because ansible-core 2.19 turns "007" into 7.
- name: Acquire the maintenance lock for a workflow
  hosts: localhost
  gather_facts: false
  vars:
    owner: >-
      {{ 'awx-workflow-%s' % awx_workflow_job_id if awx_workflow_job_id is defined else 'awx-job-%s' % awx_job_id }}
  tasks:
    - name: Acquire the lock
      blixard.core.blixard_maintenance_lock:
        owner: "{{ owner }}"
        reason: "{{ lookup('blixard.core.answer', 'lock_reason') | string or omit }}"
        caller: "{{ blixard_job }}"

    # AWX passes an artifact to the later jobs of the workflow as a variable.
    - name: Save the owner as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_lock_owner: "{{ owner }}"
        aggregate: false
