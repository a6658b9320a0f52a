---
# Sets up an AWX for one Blixard cluster. A second run changes nothing. See docs/ansible/awx.md.
#   ansible-playbook awx/configure.yml -e awx_project_url=URL [-e awx_image=IMAGE]
- name: Set up AWX for Blixard
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    # Check mode creates nothing, and a module fails if an object that it refers to is missing. Such tasks are skipped
    # once an earlier task would have created an object. The result of that task is changed and has no id.
    awx_results: >-
      {{ [awx_credential_type | default({}), awx_api_credential | default({}), awx_ssh_credential | default({}),
          awx_environment | default({}), awx_project | default({}), awx_workflow | default({}),
          awx_approval_step | default({}), awx_migration_step | default({})]
         + awx_inventories.results | default([]) + awx_job_templates.results | default([]) }}
    awx_pending: >-
      {{ ansible_check_mode and awx_results | select('changed') | rejectattr('id', 'defined') | length > 0 }}
  vars_files:
    - vars/settings.yml
    - vars/surveys.yml
  tasks:
    - name: Check that the required settings are given
      ansible.builtin.fail:
        msg: "Not set: {{ missing | join(', ') }}. See docs/ansible/awx.md."
      vars:
        required:
          awx_project_url: "{{ awx_project_url }}"
          BLIXARD_ENDPOINT: "{{ awx_cluster_endpoint }}"
          BLIXARD_TOKEN: "{{ awx_cluster_token }}"
          BLIXARD_CA_FILE: "{{ awx_cluster_ca_file }}"
        missing: "{{ required | dict2items | rejectattr('value') | map(attribute='key') }}"
      when: missing | length > 0

    - name: Check that jobs can use the endpoint
      ansible.builtin.fail:
        msg: "AWX needs an https:// endpoint, but BLIXARD_ENDPOINT is {{ awx_cluster_endpoint }}."
      when: "'https://' not in awx_cluster_endpoint"

    - name: Set up the credentials
      ansible.builtin.import_tasks: tasks/credentials.yml

    - name: Set up the project and the inventories
      ansible.builtin.import_tasks: tasks/project.yml

    - name: Set up the job templates
      ansible.builtin.import_tasks: tasks/job_templates.yml

    - name: Set up the workflow
      ansible.builtin.import_tasks: tasks/workflow.yml

    - name: Explain the skipped tasks
      ansible.builtin.debug:
        msg: >-
          The skipped tasks refer to objects that do not exist in AWX yet, so they cannot be checked.
          A run without --check creates these objects and then runs the skipped tasks.
      when: awx_pending
