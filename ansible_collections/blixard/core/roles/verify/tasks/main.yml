---
- name: Remove what an earlier run has left
  ansible.builtin.include_tasks:
    file: remove_leftovers.yml
    apply:
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  when: blixard_verify_cleanup_only | bool

- name: Verify the cluster
  ansible.builtin.include_tasks:
    file: verify.yml
    apply:
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  when: not blixard_verify_cleanup_only | bool
