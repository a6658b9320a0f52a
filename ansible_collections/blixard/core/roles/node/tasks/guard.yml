---
- name: Set up the guard
  when: blixard_runs_guard | bool
  block:
    - name: Link the guard's program
      ansible.builtin.file:
        src: /opt/blixard/current/bin/blixard-guard
        dest: /usr/bin/blixard-guard
        state: link
        force: "{{ ansible_check_mode }}" # in check mode, the link to this version may be missing
      when: not blixard_deb

    - name: Create the drop-in directory of the guard's unit
      ansible.builtin.file:
        path: "{{ blixard_guard_unit }}.d"
        state: directory
        mode: "0755"

    - name: Check whether the guard's unit is outdated
      ansible.builtin.import_tasks: guard_settings.yml
      check_mode: true

    - name: Restart the guard with the new unit
      ansible.builtin.include_tasks: service_locked.yml
      vars:
        blixard_service_change: {reason: restart of blixard-guard, tasks: guard_restart.yml}
      when: (blixard_guard_copied is changed or blixard_guard_configured is changed) and not ansible_check_mode

    - name: Start the guard
      ansible.builtin.systemd_service:
        name: blixard-guard.service
        enabled: true
        state: started
        daemon_reload: true
      when: not (ansible_check_mode and blixard_guard_copied is changed)

- name: Remove a guard that is not wanted
  when: not blixard_runs_guard | bool
  block:
    - name: Check whether the guard is installed
      ansible.builtin.stat:
        path: "{{ blixard_guard_unit }}"
      register: blixard_guard_installed

    - name: Check whether the guard is running or enabled
      ansible.builtin.import_tasks: guard_stop.yml
      check_mode: true
      when: blixard_guard_installed.stat.exists or blixard_deb | length > 0

    - name: Stop the guard
      ansible.builtin.include_tasks: service_locked.yml
      vars:
        blixard_service_change: {reason: removal of blixard-guard, tasks: guard_stop.yml}
      when: blixard_guard_stopped is changed and not ansible_check_mode

    - name: Remove the guard's files
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: ["{{ blixard_guard_unit }}", "{{ blixard_guard_unit }}.d/watchdog.conf", /usr/bin/blixard-guard]
      when: not blixard_deb
