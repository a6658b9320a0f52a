---
- name: Run the custom tasks
  ansible.builtin.include_tasks:
    file: "{{ blixard_step.file }}"
    apply:
      timeout: "{{ blixard_task_timeout }}"
      environment:
        BLIXARD_TASKS: "{{ blixard_step.tracking }}"
