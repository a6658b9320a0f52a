---
# The variables come from the survey in ../vars/surveys.yml.
# Text answers are read with the lookup blixard.core.answer, because ansible-core 2.19 turns "007" into 7.
- name: Drain a node
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Acquire the maintenance lock
      vars:
        owner: "{{ blixard_lock_owner | default(blixard_node_lock_owner, true) }}"
      when: node_lock | default(true) | bool
      block:
        - name: Exclude other owners
          blixard.core.blixard_maintenance_lock:
            owner: "{{ owner }}"
            quorum: ignore
            caller: "{{ blixard_job }}"
          check_mode: true
          changed_when: false
          register: held

        - name: Get permission to take the node down
          blixard.core.blixard_maintenance_lock:
            owner: "{{ owner }}"
            nodes: ["{{ lookup('blixard.core.answer', 'node_name') | string }}"]
            keep_nodes: "{{ held.lock.nodes | default([]) }}"
            reason: >-
              {{ held.lock.reason | default('') | string or lookup('blixard.core.answer', 'node_reason') | string
                 or omit }}
            quorum: keep_if_possible
            caller: "{{ blixard_job }}"
          register: permission

    - name: Drain the node
      block:
        - name: Migrate the node's VMs to other nodes
          blixard.core.blixard_node:
            name: "{{ lookup('blixard.core.answer', 'node_name') }}"
            state: drained
            # Without the filter, ansible-core 2.18 would parse a reason such as "[1,2]" as a list.
            reason: "{{ lookup('blixard.core.answer', 'node_reason') | string or omit }}"
            unmovable: "{{ blixard_unmovable | default(omit, true) }}"
            caller: "{{ blixard_job }}"
          register: result
      rescue:
        - name: Give up the permission, because the host must stay up # noqa: no-handler
          ansible.builtin.include_tasks: tasks/unlock_node.yml
          when: permission is changed

        - name: Report the failed drain
          ansible.builtin.fail:
            msg: "{{ result.msg }}"

    - name: Save the result as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_operation: "{{ result.operation }}"
        aggregate: false

    # AWX shows a list line by line, but escapes the line breaks in a string.
    - name: Show the result
      ansible.builtin.debug:
        msg: "{{ result.msg.splitlines() }}"
