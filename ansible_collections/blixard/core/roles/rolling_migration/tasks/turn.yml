---
- name: Begin the host's turn
  blixard.core.blixard_rolling_step:
    phase: turn
    batch: "{{ blixard_batch }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_step
  when: inventory_hostname in blixard_batch

- name: Perform the host's steps
  ansible.builtin.include_tasks: perform_steps.yml
  when: blixard_step.name | default('') is truthy
