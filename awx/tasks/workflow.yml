---
- name: Set up the workflow that patches the hosts
  vars:
    workflow: "{{ awx_prefix }}: Patch the hosts"
  module_defaults:
    awx.awx.workflow_job_template_node:
      workflow_job_template: "{{ workflow }}"
      organization: "{{ awx_organization }}"
      lookup_organization: "{{ awx_organization }}"
  when: not awx_pending
  block:
    - name: Create the workflow
      awx.awx.workflow_job_template:
        name: "{{ workflow }}"
        description: Plans a rolling migration, waits for approval, and runs it
        organization: "{{ awx_organization }}"
        survey_enabled: true
        survey_spec:
          name: ""
          description: ""
          spec: "{{ awx_surveys.rolling_migration }}"
      register: awx_workflow

    - name: Add the approval
      awx.awx.workflow_job_template_node:
        identifier: approve
        approval_node:
          name: "{{ awx_prefix }}: Approve the plan"
          description: >-
            The artifact blixard_rolling_plan of the previous job lists the hosts that would reboot
            and the VMs that would migrate
          timeout: "{{ awx_approval_timeout | int }}"
      register: awx_approval_step

    - name: Add the plan before the approval
      awx.awx.workflow_job_template_node:
        identifier: plan
        unified_job_template: "{{ awx_prefix }}: Rolling migration"
        job_type: check
        success_nodes: [approve]

    - name: Add the migration
      awx.awx.workflow_job_template_node:
        identifier: migrate
        unified_job_template: "{{ awx_prefix }}: Rolling migration"
      register: awx_migration_step

    # This needs a separate task. Combined with approval_node, the module sends the link to a URL
    # that does not exist.
    - name: Put the migration after the approval
      awx.awx.workflow_job_template_node:
        identifier: approve
        success_nodes: [migrate]

    - name: Schedule the workflow
      awx.awx.schedule:
        name: "{{ workflow }}"
        unified_job_template: "{{ workflow }}"
        organization: "{{ awx_organization }}"
        rrule: "{{ awx_schedule }}"
        enabled: "{{ awx_schedule_enabled }}"
