---
# The step "create" of a Molecule scenario: starts one VM for each platform, and tells Molecule how to log in.
- name: Create the VMs of the scenario
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    run_vms: "{{ molecule_yml.platforms | blixard.core.molecule_vms(run_id, run_public_key.split()[:2] | join(' ')) }}"
  vars_files: [vars/molecule_run.yml]
  tasks:
    - name: Create the SSH key of this run
      ansible.builtin.command:
        argv: [ssh-keygen, -q, -t, ed25519, -N, "", -C, "{{ molecule_scenario_directory }}", -f, "{{ run_key_file }}"]
        creates: "{{ run_key_file }}"

    - name: Refuse to use the VMs of another checkout
      ansible.builtin.fail:
        msg: "{{ run_foreign_message }}"
      when: run_owner != molecule_scenario_directory

    - name: Start the VMs and wait for their first boot
      blixard.core.blixard_vms:
        selector: {molecule: "{{ run_id }}"}
        defaults:
          state: started
          wait_for: [cloud_init, address]
        vms: "{{ run_vms }}"
        wait_timeout: "{{ blixard_molecule_timeout | default(900) }}"
      register: started

    - name: Write the logins for Molecule
      ansible.builtin.copy:
        dest: "{{ molecule_instance_config }}"
        content: |
          {% for result in started.vms %}
          - instance: {{ molecule_yml.platforms[loop.index0].name | to_json }}
            address: {{ result.vm.status.addresses[0] | to_json }}
            port: 22
            user: {{ run_vms[loop.index0].user | to_json }}
            identity_file: {{ run_key_file | to_json }}
          {% endfor %}
        mode: "0600"
