---
- name: Copy the cluster's keys
  ansible.builtin.copy:
    src: "{{ blixard_recover_keys }}/{{ item }}"
    dest: "{{ blixard_recover_directory }}/{{ item }}"
    mode: "0600"
  loop: "{{ blixard_recover_key_files }}"
  diff: false

# A transient unit finishes even if the playbook is interrupted, and starts the daemon in any case.
- name: Restore the state while the daemon is stopped
  ansible.builtin.command:
    argv: >-
      {{ ['systemd-run', '--unit=blixard-recovery', '--wait', '--collect', '--quiet', '--pipe',
          '--property=ExecStartPre=systemctl stop blixardd.service',
          '--property=ExecStopPost=systemctl start blixardd.service',
          'blixardd', '--restore', blixard_recover_directory ~ '/state', '--keys', blixard_recover_directory, '--yes']
         + blixard_recover_mode_option }}
  register: blixard_recover_restored
  changed_when: true

- name: Warn that the saved keys reinstall their CA, even if it was replaced
  ansible.builtin.debug:
    msg: "{{ blixard_recover_restored.stderr_lines | default([]) | select('search', 'installs the CA') | join(' ') }}"

- name: Wait until the restored cluster responds
  ansible.builtin.command:
    argv: [blixard, cluster, recovery, status]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_recover_started
  changed_when: false
  until: blixard_recover_started.rc == 0
  retries: 90
  delay: 1
