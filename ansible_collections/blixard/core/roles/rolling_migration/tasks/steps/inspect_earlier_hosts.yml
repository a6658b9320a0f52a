---
# A driver may fail only after some minutes, or under the guests' traffic.
- name: Compare the earlier hosts with their baselines
  blixard.core.blixard_node_health_info:
    name: "{{ blixard_earlier_host.node }}"
    baseline: "{{ blixard_earlier_host.baseline }}"
    findings: "{{ blixard_earlier_host.findings }}"
    scope: in_service
    inspect_host: true
    accept: "{{ blixard_earlier_host.accept }}"
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_earlier_host.host_environment }}"
  delegate_to: "{{ blixard_earlier_host.host }}"
  loop: "{{ blixard_step.earlier_hosts }}"
  loop_control:
    loop_var: blixard_earlier_host
    label: "{{ blixard_earlier_host.host }}"
  register: blixard_step_result
  failed_when: false
  ignore_unreachable: true
