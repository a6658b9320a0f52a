---
# Delete the VMs and volumes that killed Molecule jobs have left:
#   ansible-playbook blixard.core.molecule_prune -e blixard_molecule_max_hours=6
- name: Delete the resources of old Molecule runs
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    max_hours: "{{ blixard_molecule_max_hours | default(24) }}"
  tasks:
    # The filter float would turn "6h" into 0, which selects the VMs of running jobs.
    - name: Check the age limit
      ansible.builtin.fail:
        msg: blixard_molecule_max_hours must be a number, such as 6 or 0.5, but is "{{ max_hours }}"
      when: max_hours | string is not match('[0-9]+([.][0-9]+)?$')

    - name: List the VMs
      blixard.core.blixard_vm_info:
      register: all_vms

    - name: List the volumes
      blixard.core.blixard_volume_info:
      register: all_volumes

    - name: Find the runs that began before the limit
      ansible.builtin.set_fact:
        run_pattern: >-
          {{ ((all_vms.vms | selectattr('created_at_ms', 'lt', limit_ms | int) | map(attribute='spec.name') | list)
          + (all_volumes.volumes | selectattr('created_at_ms', 'lt', limit_ms | int) | map(attribute='name') | list))
          | map('regex_findall', '-mol-(r[0-9a-f]{9})-[0-9]+$') | flatten | unique | join('|') }}
      vars:
        limit_ms: "{{ ((now().timestamp() - 3600 * max_hours | float) * 1000) | int }}"

    - name: Delete the resources of those runs
      ansible.builtin.include_tasks: tasks/molecule_delete.yml
      when: run_pattern != ''
