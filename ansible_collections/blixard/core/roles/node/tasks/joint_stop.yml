---
# Each step can be repeated, so a second run continues an interrupted one.
- name: Require the package or the wheel
  ansible.builtin.import_tasks: require_source.yml

- name: Check that all members can be upgraded together
  ansible.builtin.fail:
    msg: "Cannot upgrade all daemons together: {{ blixard_joint_objections | join('. ') }}."
  run_once: true
  when: blixard_joint_objections | length > 0

# Written first, because a later run can no longer ask the cluster whether it was armed, or who its members are.
- name: Record the joint upgrade on the host
  ansible.builtin.copy:
    content: "{{ blixard_joint_record | to_json(sort_keys=true) }}\n"
    dest: "{{ blixard_joint_record_file }}"
    mode: "0644"

# The last daemons to stop would lack the quorum to release their leases, and their guests would be fenced.
# The host's own CLI is used, because it matches the daemon's version.
- name: Disarm high availability
  ansible.builtin.command:
    argv: [blixard, cluster, ha, disarm]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_disarmed
  until: blixard_disarmed is not failed
  retries: 3
  delay: 1
  changed_when: blixard_survey.is_armed
  when: inventory_hostname == blixard_joint_disarming_hosts | first | default('')

# The guard's instructions are conclusive even while the daemons of an interrupted run are stopped.
- name: Wait until no VM is armed
  ansible.builtin.command:
    argv: "{{ blixard_survey_command }}"
    stdin: "{{ lookup('ansible.builtin.file', 'upgrade_survey.py') }}"
  register: blixard_resurveyed
  until: blixard_resurveyed.rc == 0 and (blixard_resurveyed.stdout | from_json).armed_vms == 0
  retries: "{{ blixard_disarm_attempts }}"
  delay: 1
  changed_when: false
  ignore_errors: true # noqa: ignore-errors
  when: not ansible_check_mode

- name: Refuse to stop the daemons while a VM is armed
  ansible.builtin.fail:
    msg: >-
      VMs on {{ inventory_hostname }} are still armed, and would be fenced if the daemons stopped. Start blixardd on
      all hosts, run "blixard cluster ha disarm", and run the playbook again.
  when: blixard_resurveyed is failed

# Unlike a name, a pattern is no error on a host without the guard.
- name: Stop the guard # noqa: command-instead-of-module
  ansible.builtin.command:
    argv: [systemctl, stop, "blixard-guard.servic[e]"]
  changed_when: true

- name: Stop the daemon
  ansible.builtin.systemd_service:
    name: blixardd.service
    state: stopped
