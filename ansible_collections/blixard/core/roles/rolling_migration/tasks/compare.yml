---
- name: Run blixard doctor
  ansible.builtin.import_tasks: doctor.yml

- name: Wait until the host is as healthy as before its turn
  blixard.core.blixard_node_health_info:
    name: "{{ blixard_member }}"
    baseline: "{{ blixard_baseline }}"
    findings: "{{ blixard_findings }}"
    inspect_host: "{{ blixard_check_host }}"
    accept: "{{ blixard_accepted }}"
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_compared

- name: Compare the host with its baseline
  ansible.builtin.fail:
    msg: "{{ blixard_member }} is worse than before its turn: {{ blixard_compared.msg }}. {{ blixard_accept_advice }}"
  when: blixard_compared.regressions | length > 0
