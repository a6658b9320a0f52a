---
- name: Unpack the wheels of the dependencies
  ansible.builtin.unarchive:
    src: "{{ blixard_wheelhouse_path }}"
    dest: "{{ blixard_home }}"
  when: blixard_wheelhouse | length > 0

# System site packages provide the distribution's libvirt binding. All other packages are installed
# in the environment.
- name: Create a virtual environment
  ansible.builtin.command:
    argv: [/usr/bin/python3, -m, venv, --system-site-packages, "{{ blixard_home }}"]
    creates: "{{ blixard_home }}/bin/pip"

- name: Install Blixard into the virtual environment
  vars:
    blixard_pip_install:
      ["{{ blixard_home }}/bin/pip", --disable-pip-version-check, --no-input, --quiet, install, --force-reinstall]
    blixard_pip_source: >-
      {{ ['--no-index', '--find-links', blixard_home ~ '/wheels'] if blixard_wheelhouse else [] }}
    blixard_copied_wheel: "{{ blixard_home | dirname }}/{{ blixard_wheel | basename }}"
  # The URL may contain a password, and command lines are visible to all users of the host and in
  # the output.
  environment: "{{ {'PIP_INDEX_URL': blixard_index_url} if blixard_index_url else {} }}"
  block:
    - name: Install Blixard itself
      ansible.builtin.command:
        argv: "{{ blixard_pip_install + ['--no-deps', blixard_copied_wheel] }}"
      changed_when: true

    # There may be no constraints for this Python version yet.
    - name: Find the constraints file with the tested versions
      ansible.builtin.command:
        argv:
          - "{{ blixard_home }}/bin/python"
          - -c
          - |-
            import glob, sys
            print(*glob.glob(sys.prefix + "/share/blixard/constraints/python%d.%d.txt" % sys.version_info[:2]))
      register: blixard_tested
      changed_when: false

    - name: Install the dependencies
      vars:
        blixard_pip_constraints: >-
          {{ [] if blixard_wheelhouse else blixard_tested.stdout_lines | map('regex_replace', '^', '--constraint=') }}
      block:
        - name: Install the tested versions
          ansible.builtin.command:
            argv: >-
              {{ blixard_pip_install + blixard_pip_source + blixard_pip_constraints
                 + [blixard_copied_wheel ~ '[ssh]'] }}
          changed_when: true
      rescue:
        # The index may no longer have the tested versions.
        - name: Install the newest compatible versions instead
          ansible.builtin.command:
            argv: "{{ blixard_pip_install + blixard_pip_source + [blixard_copied_wheel ~ '[ssh]'] }}"
          changed_when: true

- name: Remove the unpacked wheels
  ansible.builtin.file:
    path: "{{ blixard_home }}/wheels"
    state: absent
  diff: false # the diff would list every wheel

- name: Mark the installation as complete
  ansible.builtin.copy:
    src: "{{ blixard_home | dirname }}/{{ blixard_wheel | basename }}"
    dest: "{{ blixard_home }}/installed.whl"
    remote_src: true
    mode: "0644"
