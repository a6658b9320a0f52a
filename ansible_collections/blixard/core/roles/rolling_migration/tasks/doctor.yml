---
# The daemon runs doctor only minutes after its start. The exit code merely summarizes the findings.
- name: Check the host's software
  ansible.builtin.command:
    argv: "{{ blixard_doctor_command | blixard.core.as_list('command') }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_doctor
  changed_when: false
  failed_when: false
  timeout: "{{ blixard_task_timeout }}"
  when: blixard_doctor_command | blixard.core.as_list('command') | length > 0
