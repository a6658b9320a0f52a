---
- name: Change the Raft role
  ansible.builtin.command:
    argv: "{{ ['blixard', 'cluster'] + blixard_role_commands[blixard_member_role] + [blixard_member] }}"
  vars:
    blixard_role_commands:
      voter: [promote]
      learner: [demote]
      agent: [demote, --agent]
  register: blixard_role_change
  changed_when: true
  throttle: 1

- name: Show the VMs that have lost high availability
  ansible.builtin.debug:
    msg: "{{ blixard_role_change.stderr }}"
  changed_when: true # shows the message even if Ansible hides unchanged tasks
  when: "'warning:' in blixard_role_change.stderr | default('')"
