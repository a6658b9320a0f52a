# shellcheck shell=bash
# Selects a Python interpreter and creates the virtual environment.

readonly SYSTEM_PYTHON=/usr/bin/python3
readonly SYSTEM_MODULES=/usr/lib/python3/dist-packages

# python_fits PYTHON: succeeds if the interpreter runs and is new enough.
python_fits() {
    [ -x "$1" ] && "$1" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null
}

# found_pythons: prints the candidate interpreters in order of preference. The system Python is first, because
# it can use the packaged libvirt binding and nothing has to be compiled.
found_pythons() {
    local version path
    echo "$SYSTEM_PYTHON"
    for version in 3.14 3.13 3.12 3.11; do
        echo "/usr/bin/python$version"
        # Search by directory, not through PATH: a pyenv shim can exist and still refuse to run.
        for path in "$HOME/.pyenv/versions/$version".*/bin/python /usr/local/bin/"python$version"; do
            if [ -x "$path" ]; then echo "$path"; fi
        done
    done
}

# best_python: prints the first supported interpreter, or nothing.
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

# constraints_of PYTHON: prints the path of the interpreter's constraints file, which may not exist.
constraints_of() {
    echo "constraints/python$(python_version "$1").txt"
}

# venv_stamp PYTHON KIND: prints the inputs that determine whether a virtual environment is up to date.
venv_stamp() {
    echo "kind $2"
    echo "python $(readlink -f "$1") $("$1" -c 'import platform; print(platform.python_version())')"
    echo "project $PWD $(cat pyproject.toml scripts/web/package-lock.json "$(constraints_of "$1")" 2>/dev/null | sha256sum | cut -d' ' -f1)"
}

# venv_current DIR PYTHON KIND: succeeds if DIR is up to date. A dev environment also satisfies KIND base.
venv_current() {
    local stamp=$1/blixard.stamp
    [ -f "$stamp" ] || return 1
    [ "$(cat "$stamp")" = "$(venv_stamp "$2" "$3")" ] || [ "$(cat "$stamp")" = "$(venv_stamp "$2" dev)" ]
}

# make_venv DIR PYTHON KIND: KIND is base (runtime dependencies) or dev (also the tools for checks and tests).
make_venv() {
    local dir=$1 python=$2 kind=$3
    local pip=("$dir/bin/python" -m pip --disable-pip-version-check --no-input -q) tested
    if venv_current "$@"; then return; fi
    if [ ! -x "$dir/bin/python" ] || [ -f "$dir/blixard.unfinished" ]; then
        ledger_add venv "$dir"
        "$python" -m venv --clear "$dir"
        touch "$dir/blixard.unfinished"
    fi
    if [ "$("$dir/bin/python" -c 'import sys; print(sys._base_executable)' | xargs readlink -f)" != "$(readlink -f "$python")" ]; then
        fail "$dir was created with a Python other than $python" "rm -r $dir && scripts/setup --python $python"
    fi
    rm -f "$dir/blixard.stamp"
    # A dangling symlink to the libvirt binding makes every pip command fail.
    find "$dir/lib" -name 'libvirt*' -xtype l -delete
    # Dependency groups, and editable installs without setuptools, need a newer pip than Debian's.
    "${pip[@]}" install 'pip>=25.1' || fail "pip cannot reach its package index" "$dir/bin/pip index versions pip"
    add_libvirt_binding "$dir" "$python"
    # Prefer the tested versions. Fall back to the newest if a pinned version has been withdrawn.
    tested=$(constraints_of "$python")
    if [ ! -f "$tested" ] || ! install_project "$kind" "${pip[@]}" install --constraint "$tested"; then
        install_project "$kind" "${pip[@]}" install || fail "pip could not install the project" "$dir/bin/pip install -e . --group dev"
    fi
    rm -f "$dir/blixard.unfinished"
    venv_stamp "$python" "$kind" >"$dir/blixard.stamp"
}

# install_project KIND PIP-COMMAND...: installs the project, Ansible and, for KIND dev, the development tools.
install_project() {
    local kind=$1 dev=()
    shift
    # Byte-compiling the tools takes twice as long as installing them, and most modules are never imported.
    if [ "$kind" = dev ]; then dev=(--group dev --no-compile); fi
    "$@" 'ansible-core>=2.18' -e . "${dev[@]}"
}

# The binding must match the interpreter. For the system Python, Debian's binding is symlinked in, so that no
# other system package becomes visible. For any other Python, the binding is built from source.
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
