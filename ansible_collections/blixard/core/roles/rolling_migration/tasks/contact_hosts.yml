---
# Gather facts here, because at the start of the play a host that is booting would be dropped as unreachable.
- name: Gather the host's facts
  ansible.builtin.setup:
    gather_subset: [min]
  ignore_unreachable: true
  any_errors_fatal: false # Otherwise an unreachable host ends the play, even if it is ignored.

- name: Ask the host's daemon for the nodes
  blixard.core.blixard_rolling_step:
    phase: contact
  environment: "{{ blixard_host_environment }}"
  register: blixard_rolling_contact

- name: Combine the answers
  blixard.core.blixard_rolling_step:
    phase: survey
  environment: "{{ blixard_host_environment }}"
  run_once: true
  register: blixard_rolling_survey

- name: Wait for the hosts that an earlier run has rebooted
  ansible.builtin.include_tasks: wait_for_boot.yml
  when: blixard_rolling_survey.booting_hosts | length > 0
