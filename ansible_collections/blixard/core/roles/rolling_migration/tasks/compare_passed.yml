---
# A driver may fail only after some minutes, or under the guests' traffic.
- name: Compare the earlier hosts with their baselines
  blixard.core.blixard_node_health_info:
    name: "{{ hostvars[blixard_earlier_host].blixard_passed.node }}"
    baseline: "{{ hostvars[blixard_earlier_host].blixard_passed.baseline }}"
    findings: "{{ hostvars[blixard_earlier_host].blixard_passed.findings }}"
    scope: in_service
    inspect_host: "{{ hostvars[blixard_earlier_host].blixard_passed.inspect_host }}"
    accept: "{{ hostvars[blixard_earlier_host].blixard_passed.accepted }}"
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ hostvars[blixard_earlier_host].blixard_passed.host_environment }}"
  delegate_to: "{{ blixard_earlier_host }}"
  loop: "{{ blixard_passed_hosts }}"
  loop_control:
    loop_var: blixard_earlier_host
  register: blixard_rechecked
  failed_when: false
  ignore_unreachable: true

- name: Stop because of an earlier host
  ansible.builtin.include_tasks: stop.yml
  vars:
    blixard_faults: >-
      {{ blixard_rechecked.results | blixard.core.rolling_faults(blixard_passed_hosts, blixard_accepted) }}
  when: blixard_rechecked.results | blixard.core.rolling_faults(blixard_passed_hosts) | length > 0
