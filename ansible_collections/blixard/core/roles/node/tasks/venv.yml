---
- name: Unpack the wheels that it depends on
  ansible.builtin.unarchive:
    src: "{{ blixard_wheelhouse_path }}"
    dest: "{{ blixard_home }}"
  when: blixard_wheelhouse | length > 0

# It sees the distribution's libvirt binding, and has all else to itself.
- name: Make a virtual environment
  ansible.builtin.command:
    argv: [/usr/bin/python3, -m, venv, --system-site-packages, "{{ blixard_home }}"]
    creates: "{{ blixard_home }}/bin/pip"

- name: Install Blixard into it
  vars:
    pip: ["{{ blixard_home }}/bin/pip", --disable-pip-version-check, --no-input, --quiet, install, --force-reinstall]
    source: >-
      {{ ['--no-index', '--find-links', blixard_home ~ '/wheels'] if blixard_wheelhouse else [] }}
    wheel: "{{ blixard_home | dirname }}/{{ blixard_wheel | basename }}"
  # It may hold a password, and command lines are seen by everybody on the host and in the output.
  environment: "{{ {'PIP_INDEX_URL': blixard_index_url} if blixard_index_url else {} }}"
  block:
    - name: Install Blixard itself
      ansible.builtin.command:
        argv: "{{ pip + ['--no-deps', wheel] }}"
      changed_when: true

    # Older wheels name none, and none may be known for this Python yet.
    - name: Look which versions of other packages it was tested with
      ansible.builtin.command:
        argv:
          - "{{ blixard_home }}/bin/python"
          - -c
          - |-
            import glob, sys
            print(*glob.glob(sys.prefix + "/share/blixard/constraints/python%d.%d.txt" % sys.version_info[:2]))
      register: blixard_tested
      changed_when: false

    - name: Install what it depends on
      vars:
        tested: >-
          {{ [] if blixard_wheelhouse else blixard_tested.stdout_lines | map('regex_replace', '^', '--constraint=') }}
      block:
        - name: Install these versions
          ansible.builtin.command:
            argv: "{{ pip + source + tested + [wheel ~ '[ssh]'] }}"
          changed_when: true
      rescue:
        # An index need not have every version for ever.
        - name: Install the newest that fit instead
          ansible.builtin.command:
            argv: "{{ pip + source + [wheel ~ '[ssh]'] }}"
          changed_when: true

- name: Remove what is not needed any more
  ansible.builtin.file:
    path: "{{ blixard_home }}/wheels"
    state: absent
  diff: false # all their names

- name: Note that it is complete
  ansible.builtin.copy:
    src: "{{ blixard_home | dirname }}/{{ blixard_wheel | basename }}"
    dest: "{{ blixard_home }}/installed.whl"
    remote_src: true
    mode: "0644"
