---
# The variables come from the survey in ../vars/surveys.yml.
# Text answers are read with the lookup blixard.core.answer, because ansible-core 2.19 turns "007" into 7.
- name: Drain a node
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Migrate the node's VMs to other nodes
      blixard.core.blixard_node:
        name: "{{ lookup('blixard.core.answer', 'node_name') }}"
        state: drained
        # Without the filter, ansible-core 2.18 would parse a reason such as "[1,2]" as a list.
        reason: "{{ lookup('blixard.core.answer', 'node_reason') | string or omit }}"
        unmovable: "{{ blixard_unmovable | default(omit, true) }}"
        caller: "{{ blixard_job }}"
      register: result

    - name: Save the result as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_operation: "{{ result.operation }}"
        aggregate: false

    # AWX shows a list line by line, but escapes the line breaks in a string.
    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ result.msg.splitlines() }}"
