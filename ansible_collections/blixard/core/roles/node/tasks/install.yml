---
- name: Require the package or the wheel
  ansible.builtin.fail:
    msg: Set blixard_deb to the path of Blixard's Debian package, or blixard_wheel to the path of its wheel.
  when: not blixard_deb and not blixard_wheel | default('')

- name: Install from the Debian package
  ansible.builtin.include_tasks: deb.yml
  when: blixard_deb | length > 0

- name: Install from the wheel
  ansible.builtin.include_tasks: wheel.yml
  when: not blixard_deb
