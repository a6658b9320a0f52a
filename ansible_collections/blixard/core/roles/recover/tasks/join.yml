---
- name: Join a host that has lost its Raft log, while its daemon is stopped
  ansible.builtin.include_role:
    name: blixard.core.rebuild_cluster
    tasks_from: rejoin
  vars:
    blixard_rebuild_joiner: "{{ blixard_recovery_join.host }}"
    blixard_rebuild_node: "{{ blixard_recovery_join.node }}"
    blixard_rebuild_token_options: >-
      {{ ['--replace', blixard_recovery_join.node, '--yes'] if blixard_recovery_join.replaces
         else ['--role', blixard_recovery_join.role or 'learner'] }}
  when: blixard_recovery_join.rejoins and blixard_recovery_is_seed | bool

- name: Join a host through its daemon
  when: not blixard_recovery_join.rejoins and inventory_hostname == blixard_recovery_join.host
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  block:
    - name: Wait until the host's daemon responds
      ansible.builtin.command:
        argv: [blixard, cluster, status]
      register: blixard_recovery_own
      changed_when: false
      until: blixard_recovery_own.rc == 0
      retries: 120
      delay: 1

    - name: Wait until the other members have caught up
      ansible.builtin.command:
        argv: [blixard, cluster, status, --output, json]
      delegate_to: "{{ blixard_recovery.seed }}"
      register: blixard_recovery_cluster
      changed_when: false
      until: >-
        blixard_recovery_cluster.rc == 0 and (blixard_recovery_cluster.stdout | from_json).leader != ''
        and (blixard_recovery_cluster.stdout | from_json).members | rejectattr('name', 'eq', blixard_recovery_join.node)
            | selectattr('state', 'in', ['joining', 'catching_up']) | list | length == 0
      retries: 120
      delay: 1

    - name: Join with an enrolment token
      ansible.builtin.include_role:
        name: blixard.core.cluster
        tasks_from: enter
      vars:
        blixard_seed: "{{ blixard_recovery.seed }}"
        blixard_seed_status: "{{ blixard_recovery_cluster.stdout | from_json }}"
        blixard_member: "{{ blixard_recovery_join.node }}"
        blixard_member_role: "{{ blixard_recovery_join.role }}"
        blixard_replace: "{{ [blixard_recovery_join.node] if blixard_recovery_join.replaces else [] }}"
