---
- name: Change the Raft role
  ansible.builtin.command:
    argv: "{{ ['blixard', 'cluster'] + blixard_role_commands[blixard_member_role] + [blixard_member] }}"
  vars:
    blixard_role_commands:
      voter: [promote]
      learner: [demote]
      agent: [demote, --agent]
  changed_when: true
  throttle: 1
