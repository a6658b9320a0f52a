---
- name: Create the directory for the package
  ansible.builtin.file:
    path: "{{ blixard_deb_copy | dirname }}"
    state: directory
    mode: "0755"

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ blixard_deb_path }}"
    dest: "{{ blixard_deb_copy }}"
    mode: "0644"
  diff: false
  register: blixard_copied

# Two builds can have the same version, so the checksum identifies a package.
- name: Check whether this package is installed
  ansible.builtin.command:
    argv: [grep, -qxF, "{{ blixard_copied.checksum | default('unknown') }}", "{{ blixard_deb_marker }}"]
  register: blixard_deb_current
  changed_when: ansible_check_mode and blixard_deb_current.rc != 0
  failed_when: false
  check_mode: false

- name: Check whether the daemon is running
  ansible.builtin.command:
    argv: [systemctl, is-active, blixardd.service]
  register: blixard_daemon_active
  changed_when: false
  failed_when: false
  check_mode: false

- name: Decide whether the installation restarts the daemon
  ansible.builtin.set_fact:
    blixard_deb_restarts: "{{ blixard_deb_current.rc != 0 and blixard_daemon_active.rc == 0 }}"

- name: Install the package on the hosts without a running daemon
  ansible.builtin.include_tasks: deb_install.yml
  when: blixard_deb_current.rc != 0 and not blixard_deb_restarts | bool

# dpkg replaces the files of the running daemon, so a host gets the package only when its daemon may restart.
- name: Install the package on the other hosts, one at a time
  ansible.builtin.include_tasks: restart_order.yml
  vars:
    blixard_restarts_by_package: true
    blixard_outdated: >-
      {{ ansible_play_hosts | map('extract', hostvars) | selectattr('blixard_deb_restarts', 'defined')
         | selectattr('blixard_deb_restarts') | map(attribute='inventory_hostname') }}

- name: Check whether the package's files exist
  ansible.builtin.stat:
    path: "{{ blixard_home }}/bin/blixardd"
  register: blixard_installed
