---
- name: Test the host with a canary
  ansible.builtin.include_role:
    name: blixard.core.verify
    tasks_from: canary.yml
    apply:
      environment: "{{ blixard_host_environment }}"
  vars:
    blixard_verify_accepted: "{{ blixard_accepted }}"
