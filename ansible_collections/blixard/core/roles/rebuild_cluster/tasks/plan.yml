---
- name: Refuse a cluster whose log is in etcd
  ansible.builtin.fail:
    msg: A rebuild needs the embedded consensus engine. Use the playbook blixard.core.restore_etcd.
  when: blixard_consensus | default('raft') == 'etcd'

- name: Read the descriptions on each host
  ansible.builtin.command:
    argv: [blixardd, --rebuild, --dry-run]
  register: blixard_rebuild_read
  changed_when: >-
    ansible_check_mode and blixard_rebuild_read.rc == 0 and not (blixard_rebuild_read.stdout | from_json).has_log
  check_mode: false

- name: Record each host's plan
  ansible.builtin.set_fact:
    blixard_rebuild_plan: "{{ blixard_rebuild_read.stdout | from_json | combine({'host': inventory_hostname}) }}"

- name: Refuse hosts of different clusters
  ansible.builtin.fail:
    msg: >-
      The hosts belong to different clusters:
      {{ blixard_rebuild_plans | items2dict(key_name='host', value_name='cluster_id') }}.
      Exclude new and reinstalled hosts with --limit.
  run_once: true
  when: blixard_rebuild_plans | map(attribute='cluster_id') | unique | length > 1

- name: Fail if the rebuild can begin on no host
  ansible.builtin.fail:
    msg: "{{ blixard_rebuild_plan.obstacle }}"
  when: blixard_rebuild_candidates | length == 0

- name: Refuse to leave out a member that may still run the cluster
  ansible.builtin.fail:
    msg: >-
      These former members are not part of this run: {{ blixard_rebuild_missing | join(', ') }}. If one of them has a
      Raft log, do not rebuild the cluster. Otherwise name them in blixard_rebuild_absent_nodes.
  vars:
    blixard_rebuild_missing: >-
      {{ blixard_rebuild_first.members | reject('in', blixard_rebuild_plans | map(attribute='node') | list)
         | reject('in', blixard_rebuild_absent) | list }}
  run_once: true
  when: blixard_rebuild_with_log | length == 0 and blixard_rebuild_missing | length > 0

- name: Check that each existing log is from an interrupted run
  when: blixard_rebuild_plan.has_log
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  block:
    - name: Start the daemons that have a log
      ansible.builtin.systemd:
        name: blixardd
        state: started
      failed_when: false # the last task of this block explains the failure

    - name: Ask those daemons whether their cluster is being recovered
      ansible.builtin.command:
        argv: [blixard, cluster, recovery, status, --output, json]
      register: blixard_rebuild_seen
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Refuse to give up a log of the former cluster
      ansible.builtin.fail:
        msg: >-
          {{ inventory_hostname }} has a Raft log, which holds more than a rebuild can bring back: see
          docs/operations/disaster-recovery.md. If that log is damaged, move the directory raft out of the data
          directory. {{ blixard_rebuild_seen.stderr }}
      when: >-
        blixard_rebuild_seen.rc != 0
        or (blixard_rebuild_is_due | bool and (blixard_rebuild_seen.stdout | from_json).pause is none)

- name: Show what comes back, and what is lost
  ansible.builtin.debug:
    msg:
      comes_back: "{{ blixard_rebuild_plans | items2dict(key_name='node', value_name='recovered') }}"
      kept_without_a_record: "{{ blixard_rebuild_plans | items2dict(key_name='node', value_name='unknown') }}"
      lost: "{{ blixard_rebuild_first.losses }}"
  run_once: true
  when: blixard_rebuild_is_due | bool
