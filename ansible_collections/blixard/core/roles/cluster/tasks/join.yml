---
- name: Query the hosts that are not part of this run
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  loop: "{{ groups[blixard_group] | default([]) | difference(ansible_play_hosts_all) }}"
  delegate_to: "{{ item }}"
  run_once: true
  register: blixard_others
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  ignore_errors: true # With run_once, an unreachable host would otherwise still end the play.
  check_mode: false

# Choose the largest cluster, or the first host's cluster in a tie. This is stored as a fact because
# the hosts report a different status after they have joined.
- name: Choose the cluster to join
  ansible.builtin.set_fact:
    blixard_seed: "{{ blixard_hosts[blixard_largest | int] }}"
    blixard_seed_status: "{{ blixard_statuses[blixard_largest | int] }}"
  run_once: true

- name: Join the cluster
  ansible.builtin.include_tasks: enter.yml
  when: blixard_records | length == 0 and not blixard_is_witness

- name: Update the Raft role of an existing member
  ansible.builtin.include_tasks: part.yml
  when:
    - blixard_records | length > 0
    - blixard_member_role not in ['', blixard_records[0].role]

# The cluster accepts a witness only after the other voters have joined.
- name: Join the cluster as the witness
  ansible.builtin.include_tasks: enter.yml
  when: blixard_records | length == 0 and blixard_is_witness

- name: Wait until every member has caught up
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  register: blixard_members
  changed_when: false
  check_mode: false
  until: >-
    blixard_members.rc == 0
    and blixard_member_list | selectattr('state', 'in', ['joining', 'catching_up']) | length == 0
    and blixard_member_list | selectattr('role', 'eq', 'voter') | rejectattr('votes') | length == 0
  vars:
    blixard_member_list: "{{ (blixard_members.stdout | from_json).members }}"
  retries: 300
  delay: 1
  delegate_to: "{{ blixard_seed }}"
  run_once: true

- name: Show the members
  ansible.builtin.debug:
    msg: >-
      {{ blixard_member_list | map(attribute='role') | zip(blixard_member_list | map(attribute='name'))
         | map('join', ' ') | join(', ') }}
  vars:
    blixard_member_list: "{{ (blixard_members.stdout | from_json).members }}"
  run_once: true
