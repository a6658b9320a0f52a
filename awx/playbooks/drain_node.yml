---
# The variables come from the survey in ../vars/surveys.yml.
- name: Drain a node
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Move its VMs to other nodes
      blixard.core.blixard_node:
        name: "{{ node_name }}"
        state: drained
        reason: "{{ node_reason | default(omit, true) }}"
        unmovable: "{{ blixard_unmovable | default(omit, true) }}"
        caller: "{{ blixard_job }}"
      register: result

    - name: Save the result as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_operation: "{{ result.operation }}"
        aggregate: false
