---
# The variables come from the survey in ../vars/surveys.yml.
- name: Create a VM
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Create and start the VM
      vars:
        ssh_keys: "{{ (vm_ssh_keys | default('')).splitlines() | map('trim') | select }}"
        cloud_config: |
          #cloud-config
          ssh_authorized_keys: {{ ssh_keys | to_json }}
      blixard.core.blixard_vm:
        name: "{{ vm_name }}"
        state: started
        image: "{{ vm_image }}"
        vcpus: "{{ vm_vcpus | default(omit, true) }}"
        memory: "{{ vm_memory | default(omit, true) }}"
        disk: "{{ vm_disk | default(omit, true) }}"
        nics: "{{ [{'network': vm_network}] if vm_network | default('') else omit }}"
        node: "{{ vm_node | default(omit, true) }}"
        user_data: "{{ cloud_config if ssh_keys else omit }}"
        caller: "{{ blixard_job }}"
      register: result

    - name: Save the result as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_vm: "{{ result.vm }}"
        aggregate: false
