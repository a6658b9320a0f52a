---
- name: Upgrade the packages
  ansible.builtin.command:
    argv: "{{ blixard_step.command }}"
  environment:
    BLIXARD_TASKS: "{{ blixard_step.tracking }}"
  register: blixard_step_result
  changed_when: true
  failed_when: false # the report shows apt's error
  timeout: "{{ blixard_task_timeout }}"
