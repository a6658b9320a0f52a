---
# After "blixardd --recover" the cluster has nodes that are not members.
- name: List the nodes
  blixard.core.blixard_node_info:
    transport: target
  register: blixard_listed

- name: Report that there is nothing to remove
  ansible.builtin.debug:
    msg: "{{ blixard_remove }} is not in the cluster (nodes: {{ blixard_names | join(', ') }})"
  when: blixard_remove not in blixard_names

- name: Check that the node's etcd member can be removed
  ansible.builtin.command:
    argv: [/usr/local/sbin/blixard-etcd, expel, "{{ blixard_remove }}", --dry-run]
  register: blixard_in_etcd
  changed_when: false
  check_mode: false
  when: blixard_has_etcd

- name: Drain and remove the node
  when: blixard_remove in blixard_names
  block:
    # The leader does not track the liveness of agents, so a response from the host itself also
    # counts.
    - name: Refuse to discard the data of a live node
      ansible.builtin.fail:
        msg: "{{ blixard_remove }} is still reachable. Run again without blixard_data_lost to migrate its VMs."
      when:
        - blixard_data_lost | bool
        - blixard_leaving.state in ['ready', 'catching_up'] or blixard_leaving.id in blixard_views | map(attribute='id')

    - name: Find the VMs that lose high availability with the node's vote
      ansible.builtin.command:
        argv: [blixard, cluster, demote, --dry-run, "{{ blixard_remove }}"]
      register: blixard_preview
      changed_when: false
      failed_when: false # the removal itself reports any obstacle
      check_mode: false

    - name: Show the VMs that lose high availability
      ansible.builtin.debug:
        msg: "{{ blixard_preview.stderr_lines | select('search', 'warning:') | list }}"
      changed_when: true # shows the message even if Ansible hides unchanged tasks
      when: "'warning:' in blixard_preview.stderr"

    - name: Migrate the node's data to other nodes
      ansible.builtin.include_tasks: evacuate.yml
      when:
        - not blixard_data_lost | bool and blixard_leaving.state not in ['unreachable', 'joining']
        - not blixard_leaving.witness | default(false)

    - name: Remove the node from the cluster
      ansible.builtin.command:
        argv: "{{ ['blixard', 'cluster', 'remove', '--yes', blixard_remove] + blixard_data_lost_option }}"
      vars:
        blixard_data_lost_option: "{{ ['--data-lost'] if blixard_data_lost | bool else [] }}"
      register: blixard_removed
      changed_when: true

    - name: Report the removal
      ansible.builtin.debug:
        msg: >-
          {{ blixard_remove }} {{ 'would be removed.' if ansible_check_mode else 'was removed.
          Remove it from the inventory.' }}
          {{ blixard_removed.stdout_lines | default([]) | select('match', 'deleted ') | join(' ') }}
          {{ blixard_removed.stderr_lines | default([]) | select('search', 'warning:') | join(' ') }}
      changed_when: ansible_check_mode

- name: Remove the node's etcd member
  ansible.builtin.command:
    argv: [/usr/local/sbin/blixard-etcd, expel, "{{ blixard_remove }}"]
  changed_when: true
  when: blixard_in_etcd.stdout | default('') | length > 0

- name: Record the removal
  ansible.builtin.set_fact:
    blixard_gone: true
