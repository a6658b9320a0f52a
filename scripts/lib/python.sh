# shellcheck shell=bash
# The virtual environment.

readonly SYSTEM_PYTHON=/usr/bin/python3
readonly SYSTEM_MODULES=/usr/lib/python3/dist-packages

# python_fits PYTHON: whether it runs and is new enough.
python_fits() {
    [ -x "$1" ] && "$1" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null
}

# found_pythons: every interpreter that may be used, the preferred one first. The system's own
# is first because the packaged libvirt binding fits it and nothing must be compiled.
found_pythons() {
    local version path
    echo "$SYSTEM_PYTHON"
    for version in 3.13 3.12 3.11; do
        echo "/usr/bin/python$version"
        # By directory, not through PATH's order: a pyenv shim can exist and still refuse to run.
        for path in "$HOME/.pyenv/versions/$version".*/bin/python /usr/local/bin/"python$version"; do
            if [ -x "$path" ]; then echo "$path"; fi
        done
    done
}

# best_python: the first interpreter that fits, or nothing.
best_python() {
    local path
    while read -r path; do
        if python_fits "$path"; then
            echo "$path"
            return
        fi
    done < <(found_pythons)
}

# python_version PYTHON: MAJOR.MINOR.
python_version() {
    "$1" -c 'import sys; print("%d.%d" % sys.version_info[:2])'
}

# uses_packaged_libvirt PYTHON: whether it is the interpreter that Debian builds python3-libvirt for.
uses_packaged_libvirt() {
    [ "$(readlink -f "$1")" = "$(readlink -f "$SYSTEM_PYTHON")" ]
}

# constraints_of PYTHON: the file with the versions that were tested with it; it may be missing.
constraints_of() {
    echo "constraints/python$(python_version "$1").txt"
}

# venv_stamp PYTHON KIND: what decides whether a virtual environment is current.
venv_stamp() {
    echo "kind $2"
    echo "python $(readlink -f "$1") $("$1" -c 'import platform; print(platform.python_version())')"
    echo "project $PWD $(cat pyproject.toml "$(constraints_of "$1")" 2>/dev/null | sha256sum | cut -d' ' -f1)"
}

# venv_current DIR PYTHON KIND: a dev environment serves as a base one too.
venv_current() {
    local stamp=$1/blixard.stamp
    [ -f "$stamp" ] || return 1
    [ "$(cat "$stamp")" = "$(venv_stamp "$2" "$3")" ] || [ "$(cat "$stamp")" = "$(venv_stamp "$2" dev)" ]
}

# make_venv DIR PYTHON KIND: KIND is base (what runs) or dev (what checks and tests, too).
make_venv() {
    local dir=$1 python=$2 kind=$3
    local pip=("$dir/bin/python" -m pip --disable-pip-version-check --no-input -q) tested
    if venv_current "$@"; then return; fi
    if [ ! -x "$dir/bin/python" ] || [ -f "$dir/blixard.unfinished" ]; then
        note venv "$dir"
        "$python" -m venv --clear "$dir"
        touch "$dir/blixard.unfinished"
    fi
    if [ "$("$dir/bin/python" -c 'import sys; print(sys._base_executable)' | xargs readlink -f)" != "$(readlink -f "$python")" ]; then
        fail "$dir was made with another Python than $python" "rm -r $dir && scripts/setup --python $python"
    fi
    rm -f "$dir/blixard.stamp"
    # A link to a binding that this host does not have, or has no more, is the end of every pip.
    find "$dir/lib" -name 'libvirt*' -xtype l -delete
    # Dependency groups, and editable installs without setuptools, need a newer pip than Debian's.
    "${pip[@]}" install 'pip>=25.1' || fail "pip cannot reach its package index" "$dir/bin/pip index versions pip"
    add_libvirt_binding "$dir" "$python"
    # The versions that the tests passed with. One may have been withdrawn since: then the newest.
    tested=$(constraints_of "$python")
    if [ ! -f "$tested" ] || ! install_project "$kind" "${pip[@]}" install --constraint "$tested"; then
        install_project "$kind" "${pip[@]}" install || fail "pip could not install the project" "$dir/bin/pip install -e . --group dev"
    fi
    rm -f "$dir/blixard.unfinished"
    venv_stamp "$python" "$kind" >"$dir/blixard.stamp"
}

# install_project KIND PIP-COMMAND...: the project, Ansible, and for KIND dev what checks and tests.
install_project() {
    local kind=$1 dev=()
    shift
    # To compile all of the tools takes twice as long as to install them, and most is never imported.
    if [ "$kind" = dev ]; then dev=(--group dev --no-compile); fi
    "$@" 'ansible-core>=2.18' -e . "${dev[@]}"
}

# The binding must match the interpreter. Debian's own does for the system's Python and is
# linked in, so that nothing else of the system's packages is seen; for another Python it is built.
add_libvirt_binding() {
    local dir=$1 python=$2 site file
    if uses_packaged_libvirt "$python"; then
        site=$("$dir/bin/python" -c 'import sysconfig; print(sysconfig.get_path("platlib"))')
        for file in "$SYSTEM_MODULES"/libvirt.py "$SYSTEM_MODULES"/libvirt_qemu.py "$SYSTEM_MODULES"/libvirtaio.py \
            "$SYSTEM_MODULES"/libvirtmod*.so "$SYSTEM_MODULES"/libvirt_python-*-info; do
            ln -sfn "$file" "$site/"
        done
    else
        "$dir/bin/python" -m pip --disable-pip-version-check -q install 'libvirt-python>=9.0' ||
            fail "libvirt-python could not be built for $python" "$dir/bin/pip install -v libvirt-python"
    fi
    "$dir/bin/python" -c 'import libvirt, libvirt_qemu, libvirtaio' || fail "the libvirt binding does not load" "$dir/bin/python -c 'import libvirt'"
}
