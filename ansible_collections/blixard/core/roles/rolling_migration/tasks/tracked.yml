---
# Runs the task file blixard_tracked_file, which the operator knows as blixard_tracked_name. A command
# can outlive its connection, its timeout and the run. Its environment then shows the next run that
# the host is busy.
- name: Record on the host that tasks are running
  ansible.builtin.command:
    argv:
      - sh
      - -ec
      - echo "$1 $(cat /proc/sys/kernel/random/uuid)" | tee "$0"
      - "{{ blixard_tasks_record }}"
      - "{{ blixard_tracked_name }}"
  register: blixard_tracking
  changed_when: false

- name: Run the tracked tasks
  block:
    - name: Run {{ blixard_tracked_name }}
      ansible.builtin.include_tasks:
        file: "{{ blixard_tracked_file }}"
        apply:
          timeout: "{{ blixard_task_timeout }}"
          environment:
            BLIXARD_TASKS: "{{ blixard_tracking.stdout }}"

    # Tasks that succeed may leave a service running on purpose.
    - name: Record on the host that the tasks have ended
      ansible.builtin.command:
        argv: [rm, -f, "{{ blixard_tasks_record }}"]
      register: blixard_tracking
      changed_when: false
  always:
    - name: Look for commands that the failed tasks have left running
      ansible.builtin.command:
        argv: "{{ blixard_unfinished_command + ['0'] }}"
      register: blixard_left_running
      changed_when: false
      when: blixard_tracking.stdout | default('') | length > 0
