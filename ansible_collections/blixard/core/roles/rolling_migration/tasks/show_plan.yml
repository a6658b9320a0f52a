---
# Ansible's default output shows a list line by line, but escapes the line breaks in a string.
- name: Report the plan for all hosts
  run_once: true
  vars:
    blixard_plan_lines: >-
      {{ blixard_run_plan.forecast
         + (['', 'The run cannot start now: ' ~ blixard_lock_preview.error.message]
            if blixard_lock_preview.error is defined else []) }}
  block:
    - name: Check whether the maintenance lock is free
      blixard.core.blixard_maintenance_lock:
        owner: "{{ blixard_lock_owner or omit }}"
        quorum: ignore
      environment: "{{ blixard_host_environment }}"
      register: blixard_lock_preview
      changed_when: false
      failed_when: false

    # AWX passes the artifacts of a job to the later jobs of its workflow as variables.
    - name: Save the plan as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_rolling_plan: "{{ blixard_plan_lines }}"
          blixard_approved_hosts: "{{ blixard_run_plan.batches | flatten }}"
        aggregate: false

    - name: Show the plan
      ansible.builtin.debug:
        msg: "{{ blixard_plan_lines }}"
