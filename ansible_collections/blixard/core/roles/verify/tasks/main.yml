---
- name: Remove what an earlier run has left
  ansible.builtin.include_tasks: remove_leftovers.yml
  when: blixard_verify_cleanup_only | bool

- name: Verify the cluster
  ansible.builtin.include_tasks: verify.yml
  when: not blixard_verify_cleanup_only | bool
