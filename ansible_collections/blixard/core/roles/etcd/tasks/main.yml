---
- name: Collect the etcd status of the hosts
  ansible.builtin.include_tasks: survey.yml

- name: Fail if a preflight check failed
  ansible.builtin.fail:
    msg: "Cannot set up etcd on {{ inventory_hostname }}: {{ blixard_etcd_objections | join('; ') }}"
  any_errors_fatal: true
  when: blixard_etcd_objections | length > 0

- name: Set up the hosts as etcd clients
  ansible.builtin.include_tasks: client.yml

- name: Find the existing members
  ansible.builtin.include_tasks: members.yml
  when: blixard_etcd_holders | length > 0

# This is stored as a fact because etcd's member list changes when the hosts join.
- name: Choose the hosts that become members
  ansible.builtin.set_fact:
    blixard_etcd_newcomers: >-
      {{ (blixard_etcd_emptied + blixard_etcd_further[: blixard_etcd_free | int]) | map(attribute='host') }}
    blixard_etcd_staying: "{{ blixard_etcd_present | map(attribute='host') }}"
  run_once: true

- name: Record this host's role in etcd
  ansible.builtin.set_fact:
    blixard_etcd_founder: "{{ '' if blixard_etcd_holders else blixard_etcd_newcomers[0] }}"
    blixard_etcd_client_url: "{{ blixard_etcd_url }}:2379"
    blixard_etcd_is_member: "{{ inventory_hostname in blixard_etcd_staying + blixard_etcd_newcomers }}"

- name: Set up the members
  ansible.builtin.include_tasks: member.yml
  when: blixard_etcd_is_member

- name: Report that a member would start
  ansible.builtin.debug:
    msg: >-
      would {{ 'create' if inventory_hostname == blixard_etcd_founder else 'join' }} etcd at {{
      blixard_etcd_url }}
  changed_when: true
  when: ansible_check_mode and inventory_hostname in blixard_etcd_newcomers

- name: Create the etcd cluster
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", begin, new, "{{ blixard_etcd_name }}={{ blixard_etcd_url }}:2380"]
  changed_when: true
  any_errors_fatal: true
  when: inventory_hostname == blixard_etcd_founder

- name: Add the other new members one at a time
  ansible.builtin.include_tasks: admit.yml
  loop: "{{ [] if ansible_check_mode else blixard_etcd_newcomers | reject('eq', blixard_etcd_founder) }}"
  loop_control:
    loop_var: blixard_etcd_turn
  when: blixard_etcd_turn == inventory_hostname

- name: Find settings that changed since the member started
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", outdated]
  register: blixard_etcd_outdated
  changed_when: false
  when: blixard_etcd_is_member

- name: Restart the outdated members
  ansible.builtin.include_tasks: restart.yml
  when: blixard_etcd_outdated.stdout | default('') | length > 0

- name: Record the members' endpoints
  ansible.builtin.set_fact:
    blixard_etcd_endpoints: >-
      {{ (blixard_etcd_rows | selectattr(1, 'eq', 'started') | map(attribute=4)
          + blixard_etcd_newcomers | map('extract', hostvars, 'blixard_etcd_client_url')) | unique | sort }}
  run_once: true

# The local fact tells the other roles that the host uses this etcd.
- name: Store the endpoints and the membership on the host
  ansible.builtin.copy:
    content: "{{ item.value }}\n"
    dest: "{{ item.key }}"
    mode: "0644"
  loop:
    - key: "{{ blixard_etcd_files }}/endpoints"
      value: "{{ blixard_etcd_endpoints | join(',') }}"
    - key: /etc/ansible/facts.d/blixard_etcd.fact
      value: "{{ {'member': blixard_etcd_is_member} | to_json }}"
  loop_control:
    label: "{{ item.key }}"

- name: Report missing members
  ansible.builtin.debug:
    msg: >-
      etcd has {{ blixard_etcd_endpoints | length }} of {{ blixard_etcd_members }} members. An
      additional member requires a host that is part of this run, is allowed by blixard_etcd_hosts,
      and runs a Debian release no older than the oldest member's.
  run_once: true
  when: blixard_etcd_endpoints | length < blixard_etcd_members | int
