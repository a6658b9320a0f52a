---
# The step "destroy" of a Molecule scenario: deletes the VMs and volumes of this run.
- name: Delete the VMs of the scenario
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  vars_files: [vars/molecule_run.yml]
  tasks:
    - name: End if nothing was created
      ansible.builtin.meta: end_play
      when: (run_key_file ~ '.pub') is not file

    - name: Refuse to delete the VMs of another checkout
      ansible.builtin.fail:
        msg: "{{ run_foreign_message }}"
      when: run_owner != molecule_scenario_directory

    - name: Delete the resources of this run
      ansible.builtin.import_tasks: tasks/molecule_delete.yml
      vars:
        run_pattern: "{{ run_id }}"

    - name: Delete the logins and the SSH key
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: ["{{ molecule_instance_config }}", "{{ run_key_file }}", "{{ run_key_file }}.pub"]
