---
- name: Check whether the Debian package is installed
  ansible.builtin.stat:
    path: /usr/lib/blixard/bin/blixardd
  register: blixard_packaged

- name: Refuse to overwrite the package's files
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} has Blixard's Debian package, so set blixard_deb instead of blixard_wheel. To return
      to a wheel, run "apt-get remove blixard" and then the bootstrap playbook, on one host at a time.
  when: blixard_packaged.stat.exists

# The wheel is copied to the version's directory last, so an interrupted installation is repeated.
- name: Create the directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    mode: "0755"
  loop: ["{{ blixard_home }}", /etc/blixard]

- name: Copy the wheel
  ansible.builtin.copy:
    src: "{{ blixard_wheel_path }}"
    dest: /opt/blixard/
    mode: "0644"
  register: blixard_copied

- name: Check whether the wheel is installed
  ansible.builtin.stat:
    path: "{{ blixard_home }}/installed.whl"
  register: blixard_installed

- name: Install the wheel
  ansible.builtin.include_tasks: venv.yml
  when: not ansible_check_mode and blixard_installed.stat.checksum | default('') != blixard_copied.checksum

- name: Exempt Blixard's services from needrestart
  ansible.builtin.copy:
    src: "{{ blixard_home }}/share/blixard/needrestart/blixard.conf"
    dest: /etc/needrestart/conf.d/ # with the slash, a missing directory is created
    remote_src: true
    mode: "0644"
    directory_mode: "0755"
  when: blixard_installed.stat.exists or not ansible_check_mode
