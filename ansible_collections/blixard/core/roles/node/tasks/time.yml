---
# A container uses the clock of its host.
- name: Check whether the host is a container
  ansible.builtin.command:
    argv: [systemd-detect-virt, --container]
  register: blixard_container
  changed_when: false
  failed_when: false
  check_mode: false

- name: Set up time synchronization
  when: blixard_container.rc != 0
  vars:
    blixard_time_states: "{{ blixard_time_units.stdout.replace('=', ': ').split('\n\n') | map('from_yaml') | list }}"
    blixard_time_installed: "{{ blixard_time_states | rejectattr('LoadState', 'eq', 'not-found') | list }}"
    # The running service, or else an installed service, or else the service to install.
    blixard_time_service: >-
      {{ (blixard_time_installed | selectattr('ActiveState', 'eq', 'active') | list
          + blixard_time_installed | selectattr('LoadState', 'eq', 'loaded') | list + blixard_time_states[-1:])[0] }}
    blixard_uses_timesyncd: "{{ blixard_time_service.Id == 'systemd-timesyncd.service' }}"
    # Another program, such as a PTP client, may synchronize the clock.
    blixard_starts_time_service: >-
      {{ blixard_time_service.ActiveState != 'active' and blixard_time_service.LoadState != 'masked'
         and blixard_clock.stdout != 'yes' }}
    blixard_timesyncd_file: /etc/systemd/timesyncd.conf.d/blixard.conf
  block:
    - name: Find the time services
      ansible.builtin.command:
        argv: [systemctl, show, "--property=Id,LoadState,ActiveState",
               chrony, ntpsec, openntpd, ntpd-rs, systemd-timesyncd]
      register: blixard_time_units
      changed_when: false
      check_mode: false

    - name: Check whether the clock is synchronized
      ansible.builtin.command:
        argv: [timedatectl, show, --property=NTPSynchronized, --value]
      register: blixard_clock
      changed_when: false
      failed_when: false # a minimal host has no D-Bus
      check_mode: false

    - name: Warn that the time servers do not apply
      ansible.builtin.debug:
        msg: >-
          WARNING: blixard_ntp_servers configures only systemd-timesyncd, but {{ inventory_hostname }} has
          {{ blixard_time_service.Id }}. Set the servers in that service's configuration, and unset the variable.
      changed_when: true # shows the message even if Ansible hides unchanged tasks
      when: blixard_ntp_servers | blixard.core.as_list | length > 0 and not blixard_uses_timesyncd | bool

    # This precedes the installation, because the package starts the service with the distribution's servers.
    - name: Set the time servers
      when: blixard_ntp_servers | blixard.core.as_list | length > 0 and blixard_uses_timesyncd | bool
      block:
        - name: Create the directory for the time servers
          ansible.builtin.file:
            path: "{{ blixard_timesyncd_file | dirname }}"
            state: directory
            mode: "0755"

        - name: Write the time servers
          ansible.builtin.copy:
            dest: "{{ blixard_timesyncd_file }}"
            content: |
              # Written by the Ansible role blixard.core.node from blixard_ntp_servers.
              [Time]
              NTP={{ blixard_ntp_servers | blixard.core.as_list | join(' ') }}
            mode: "0644"
          register: blixard_time_servers

    - name: Use the default time servers
      ansible.builtin.file:
        path: "{{ blixard_timesyncd_file }}"
        state: absent
      register: blixard_time_servers_removed
      when: blixard_ntp_servers | blixard.core.as_list | length == 0 and blixard_uses_timesyncd | bool

    - name: Install systemd-timesyncd
      ansible.builtin.apt:
        name: systemd-timesyncd
        install_recommends: false
        fail_on_autoremove: true # never replace a time service that this role does not know
      when: blixard_starts_time_service | bool and blixard_time_service.LoadState == 'not-found'

    - name: Start the time service
      ansible.builtin.systemd_service:
        name: "{{ blixard_time_service.Id }}"
        enabled: true
        state: restarted
      register: blixard_time_started
      when:
        - >-
          blixard_starts_time_service | bool or blixard_time_service.ActiveState == 'active'
          and (blixard_time_servers is changed or blixard_time_servers_removed is changed)
        - not ansible_check_mode or blixard_time_service.LoadState == 'loaded'

    # A new node issues certificates at its first start, and needs the correct time for them.
    - name: Wait until the clock is synchronized
      ansible.builtin.command:
        argv:
          - timeout
          - "30"
          - sh
          - -c
          - until timedatectl show --property=NTPSynchronized | grep -q yes; do sleep 1; done
      register: blixard_clock_wait
      changed_when: false
      failed_when: false
      when: blixard_time_started is not skipped

    - name: Warn that the clock is not synchronized
      ansible.builtin.debug:
        msg: >-
          WARNING: {{ blixard_time_service.Id }} has not synchronized the clock of {{ inventory_hostname }} within 30 s.
          Allow outgoing UDP port 123, or use a time server in your network.
      changed_when: true # shows the message even if Ansible hides unchanged tasks
      when: blixard_clock_wait.rc | default(0) != 0
