---
# The token admits a host to the cluster. no_log keeps it out of the output, and pipelining keeps it
# out of temporary files.
- name: Create an enrolment token
  ansible.builtin.command:
    argv: "{{ ['blixard', 'cluster', 'token', 'create', '--quiet', '--ttl', '15m'] + blixard_role_option }}"
  vars:
    blixard_is_replacing: >-
      {{ blixard_member in blixard_replace | blixard.core.as_list
         and blixard_member in blixard_seed_status.members | map(attribute='name') }}
    blixard_role_option: >-
      {{ ['--replace', blixard_member, '--yes'] if blixard_is_replacing | bool
         else ['--role', blixard_member_role] if blixard_member_role else [] }}
    ansible_pipelining: true
  delegate_to: "{{ blixard_seed }}"
  register: blixard_token
  changed_when: true
  failed_when: false
  no_log: true

- name: Join the cluster with the token
  ansible.builtin.command:
    argv: "{{ ['blixard', 'cluster', 'join', '--quiet', '--token-file', '-'] + blixard_join_addresses }}"
    stdin: "{{ blixard_token.stdout }}"
  vars:
    # Behind NAT, each unreachable address would delay the join through the relay by several seconds.
    blixard_join_members: >-
      {{ blixard_seed_status.members | selectattr('leads') if blixard_relay_urls | default([]) | blixard.core.as_list
         else blixard_seed_status.members | rejectattr('name', 'eq', blixard_member) }}
    blixard_join_addresses: >-
      {{ blixard_join_members | map(attribute='address')
         | map('regex_replace', '[0-9]+$', blixard_api_port | string) }}
    ansible_pipelining: true
  register: blixard_joined
  changed_when: blixard_joined.rc == 0
  failed_when: false
  no_log: true
  when: blixard_token.rc | default(1) == 0

- name: Fail if the host did not join
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} did not join: {{ blixard_joined.stderr | default(blixard_token.stderr, true) }}
      {{ 'If the host was reinstalled, run again with -e blixard_replace=' ~ blixard_member
         if 'is already a member' in blixard_joined.stderr | default('') else '' }}
  when: not ansible_check_mode and blixard_joined.rc | default(1) != 0
