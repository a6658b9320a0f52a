---
- name: Combine the records of the hosts
  blixard.core.blixard_rolling_step:
    phase: report
  environment: "{{ blixard_host_environment }}"
  run_once: true
  register: blixard_run_report

- name: Keep the maintenance lock, because a command may still be running
  ansible.builtin.include_tasks: keep_lock.yml
  when: blixard_run_report.busy_nodes | length > 0

- name: Admit other runs
  ansible.builtin.include_tasks: release_lock.yml
  vars:
    blixard_releasing_host: "{{ blixard_run_report.responsive_host }}"
  when: blixard_run_report.releases_lock

- name: Save the report as an artifact
  ansible.builtin.set_stats:
    data:
      blixard_rolling: "{{ blixard_run_report.outcomes }}"
    per_host: false
  run_once: true

- name: Show the result
  ansible.builtin.debug:
    msg: "{{ blixard_run_report.lines }}"
  run_once: true

- name: Write the report
  ansible.builtin.import_tasks: write_report.yml
  vars:
    blixard_report_outcomes: "{{ blixard_run_report.outcomes }}"
  when: blixard_rolling_survey.writes_report

- name: Fail if the host has failed, or is not fully patched
  ansible.builtin.fail:
    msg: "{{ blixard_run_report.failures[inventory_hostname] }}"
  when: inventory_hostname in blixard_run_report.failures
