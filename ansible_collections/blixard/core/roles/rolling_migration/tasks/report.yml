---
- name: Record the host's result
  ansible.builtin.set_fact:
    blixard_outcome: "{{ blixard_became }}"

- name: Show the result
  ansible.builtin.debug:
    msg: "{{ (blixard_outcomes | blixard.core.rolling_table).splitlines() }}"
  run_once: true

- name: Warn of commands that may still be running
  ansible.builtin.debug:
    msg: "{{ blixard_busy_notes }}"
  run_once: true
  when: blixard_busy_hosts | length > 0

- name: Save the report as an artifact
  ansible.builtin.set_stats:
    data:
      blixard_rolling: "{{ blixard_outcomes }}"
    per_host: false
  run_once: true

- name: Write the report to a file on the controller
  ansible.builtin.include_tasks: report_file.yml
  when: blixard_report | length > 0

- name: Fail if the host has failed
  ansible.builtin.include_tasks: failure.yml
  when: blixard_failure | length > 0 or blixard_work.unapproved
