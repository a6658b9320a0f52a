---
- name: Save the report as an artifact
  ansible.builtin.set_stats:
    data:
      blixard_rolling: "{{ blixard_run_plan.outcomes }}"
    per_host: false
  run_once: true

- name: Write the report
  ansible.builtin.import_tasks: write_report.yml
  vars:
    blixard_report_outcomes: "{{ blixard_run_plan.outcomes }}"
  when: blixard_rolling_survey.writes_report
