---
- name: Wait for a host that is booting
  when: inventory_hostname in blixard_rolling_survey.booting_hosts
  block:
    - name: Wait until the host has booted
      ansible.builtin.wait_for_connection:
        timeout: "{{ blixard_reboot_timeout }}"
      failed_when: false # the plan reports the obstacles of all hosts together

    - name: Gather the host's facts
      ansible.builtin.setup:
        gather_subset: [min]
      ignore_unreachable: true
      any_errors_fatal: false # Otherwise an unreachable host ends the play, even if it is ignored.

    - name: Wait until the node has caught up with the cluster
      blixard.core.blixard_rolling_step:
        phase: wait
      environment: "{{ blixard_host_environment }}"

- name: Ask the host's daemon for the nodes again
  blixard.core.blixard_rolling_step:
    phase: contact
  environment: "{{ blixard_host_environment }}"
  register: blixard_rolling_contact

- name: Combine the answers again
  blixard.core.blixard_rolling_step:
    phase: survey
  environment: "{{ blixard_host_environment }}"
  run_once: true
  register: blixard_rolling_survey
