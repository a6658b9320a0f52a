---
# The variables come from the survey in ../vars/surveys.yml.
# Text answers are read with the lookup blixard.core.answer, because ansible-core 2.19 turns "007" into 7.
- name: Activate a node
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Activate the node
      blixard.core.blixard_node:
        name: "{{ lookup('blixard.core.answer', 'node_name') }}"
        state: active
        return_vms: "{{ blixard_return | default('pinned', true) }}"
        caller: "{{ blixard_job }}"
      register: result

    - name: End the node's maintenance
      ansible.builtin.include_tasks: tasks/unlock_node.yml

    - name: Save the result as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_operation: "{{ result.operation }}"
        aggregate: false

    # AWX shows a list line by line, but escapes the line breaks in a string.
    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ result.msg.splitlines() }}"
