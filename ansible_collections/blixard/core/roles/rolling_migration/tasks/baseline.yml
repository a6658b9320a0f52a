---
- name: Run blixard doctor
  ansible.builtin.import_tasks: doctor.yml

- name: Read the health of the node before its turn
  blixard.core.blixard_node_health_info:
    name: "{{ blixard_member }}"
    findings: "{{ blixard_findings }}"
    inspect_host: "{{ blixard_check_host }}"
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_health_before

# Without this file, the next run would take this run's damage for an old problem. The module copy does not sync.
- name: Store the health baseline on the host
  ansible.builtin.command:
    argv:
      - sh
      - -ec
      - umask 077; cat >"$0.new"; sync "$0.new"; mv "$0.new" "$0"; sync "$(dirname "$0")"
      - "{{ blixard_baseline_file }}"
    stdin: "{{ blixard_health_before.health | combine({'boot_id': blixard_boot.stdout}) | to_json }}"
  changed_when: false
