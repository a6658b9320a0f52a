---
- name: Remove what an earlier run has left
  ansible.builtin.import_tasks: ../remove_leftovers.yml

- name: Copy the scripts of the service
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ blixard_verify_directory }}/"
    mode: "0600"
    directory_mode: "0700"
  loop: [probe.py, cleanup.py]

# Ansible runs no task after Ctrl-C or a cancelled job, so systemd is responsible for the cleanup in those cases.
- name: Start the service that receives the bandwidth test, and cleans up when it ends
  ansible.builtin.command:
    argv:
      - systemd-run
      - --unit=blixard-verify
      - --description=Blixard cluster verification
      - --collect
      - --property=After=blixardd.service
      - --property=RuntimeMaxSec={{ blixard_verify_time_limit }}
      - --property=TimeoutStopSec=300
      - --property=ExecStopPost=-{{ blixard_verify_python }} {{ blixard_verify_directory }}/cleanup.py
      - --property=ExecStopPost=rm -rf {{ blixard_verify_directory }}
      - "{{ blixard_verify_python }}"
      - "{{ blixard_verify_directory }}/probe.py"
      - listen
      - "{{ blixard_verify_host.probe_port }}"
  changed_when: true

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation: {}
