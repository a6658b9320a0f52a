---
- name: Require the package or the wheel
  ansible.builtin.fail:
    msg: Set blixard_deb to the path of Blixard's Debian package, or blixard_wheel to the path of its wheel.
  when: not blixard_deb and not blixard_wheel | default('')
