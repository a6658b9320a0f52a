---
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
