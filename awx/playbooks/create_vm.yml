---
# The variables come from the survey in ../vars/surveys.yml.
# Text answers are read with the lookup blixard.core.answer, because ansible-core 2.19 turns "007" into 7.
- name: Create a VM
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Create and start the VM
      vars:
        ssh_keys: "{{ lookup('blixard.core.answer', 'vm_ssh_keys').splitlines() | map('trim') | select }}"
        network: "{{ lookup('blixard.core.answer', 'vm_network') }}"
        cloud_config: |
          #cloud-config
          ssh_authorized_keys: {{ ssh_keys | to_json }}
      # An empty option leaves that setting of an existing VM unchanged.
      blixard.core.blixard_vm:
        name: "{{ lookup('blixard.core.answer', 'vm_name') }}"
        state: started
        image: "{{ lookup('blixard.core.answer', 'vm_image') }}"
        vcpus: "{{ omit if vm_vcpus | default('') in ['', none] else vm_vcpus }}"
        memory: "{{ lookup('blixard.core.answer', 'vm_memory') }}"
        disk: "{{ lookup('blixard.core.answer', 'vm_disk') }}"
        nics: "{{ [{'network': network}] if network else omit }}"
        node: "{{ lookup('blixard.core.answer', 'vm_node') }}"
        user_data: "{{ cloud_config if ssh_keys else omit }}"
        caller: "{{ blixard_job }}"
      register: result

    - name: Save the result as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_vm: "{{ result.vm }}"
        aggregate: false

    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ result.msg }}"
