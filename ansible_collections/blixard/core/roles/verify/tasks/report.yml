---
- name: Report for all hosts
  run_once: true
  block:
    - name: Judge the observations
      ansible.builtin.set_fact:
        blixard_verify_outcome: >-
          {{ blixard_verify_observations | blixard.core.verify_report(
               plan=blixard_verify_plan, allow_emulation=blixard_verify_allow_emulation | bool,
               min_mtu=blixard_verify_min_mtu | int, min_mbit=blixard_verify_min_mbit | int,
               max_flush_ms=blixard_verify_max_flush_ms | int) }}

    # Ansible's default output shows a list line by line, but escapes the line breaks in a string.
    - name: Show the results
      ansible.builtin.debug:
        msg: "{{ blixard_verify_outcome.table }}"

    - name: Save the report as an artifact
      ansible.builtin.set_stats:
        data:
          blixard_verify: "{{ blixard_verify_outcome.report }}"
        aggregate: false

    - name: Write the report to a file on the controller
      ansible.builtin.copy:
        content: "{{ blixard_verify_outcome.report | to_nice_json }}\n"
        dest: "{{ blixard_verify_report | realpath }}"
        mode: "0644"
      delegate_to: localhost
      become: false
      when: blixard_verify_report | length > 0

- name: Keep the report for the support archive
  ansible.builtin.copy:
    content: "{{ blixard_verify_outcome.report | combine({'time': now(true, '%FT%TZ')}) | to_nice_json }}\n"
    dest: /var/log/blixard-verify.json
    mode: "0600"
  # The result of the run must depend only on its checks.
  failed_when: false
  ignore_unreachable: true

- name: Fail if a check has failed
  ansible.builtin.fail:
    msg: "{{ blixard_verify_outcome.report.summary }}"
  run_once: true
  when: not blixard_verify_outcome.report.passed
