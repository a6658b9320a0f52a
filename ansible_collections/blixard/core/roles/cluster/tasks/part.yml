---
- name: Change the Raft role
  ansible.builtin.command:
    argv: "{{ ['blixard', 'cluster'] + parts[blixard_member_role] + [blixard_member] }}"
  vars:
    parts:
      voter: [promote]
      learner: [demote]
      agent: [demote, --agent]
  changed_when: true
  throttle: 1
