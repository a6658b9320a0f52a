---
# The wheel is put into the directory of its version last, so an installation that was interrupted is
# made again.
- name: Make its directories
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

- name: Look whether it is installed
  ansible.builtin.stat:
    path: "{{ blixard_home }}/installed.whl"
  register: blixard_installed

- name: Install it
  ansible.builtin.include_tasks: venv.yml
  when: not ansible_check_mode and blixard_installed.stat.checksum | default('') != blixard_copied.checksum
