"""Contains the shell scripts that supplement the guest agent's commands.

The agent can start programs and read and write files, but cannot stat or rename a file, or kill a
process. Each script is POSIX sh and receives all variable data as arguments. For a known failure,
the first word of the script's standard output names the cause.
"""

from __future__ import annotations

# Output goes to files, which are read while the command runs. If the agent captured the output
# instead, it would return all output in one message at the end, and a message above libvirt's size
# limit breaks the connection to the agent. $1: the directory to create.
CREATE_STDIO_FILES = r"""
umask 077
mkdir "$1" && : >"$1/in" && : >"$1/out" && : >"$1/err"
"""

# $1: the directory; then the command. setsid gives the command its own process group, so that its
# children can be killed with it.
RUN = r"""
d=$1; shift
command -v "$1" >/dev/null 2>&1 || { echo missing; exit 127; }
if command -v setsid >/dev/null 2>&1; then exec setsid "$@" <"$d/in" >>"$d/out" 2>>"$d/err"; fi
exec "$@" <"$d/in" >>"$d/out" 2>>"$d/err"
"""

# $1: the pid of a command to kill, or empty; $2: the path to remove.
CLEAN_UP = r"""
[ -z "$1" ] || kill -KILL "-$1" 2>/dev/null || kill -KILL "$1" 2>/dev/null
rm -rf "$2"
"""

# $1: the file's final path, $2: its directory, $3: the temporary file to create. `set -C`
# (noclobber) keeps the shell from following a link that a user in the guest has placed at $3.
PREPARE_WRITE = r"""
if [ -d "$1" ]; then echo directory; exit 1; fi
if [ ! -d "$2" ]; then echo parent; exit 1; fi
umask 077; set -C
: >"$3"
"""

# $1: the temporary file, $2: the final path, $3: mode, $4: SHA-256.
FINISH_WRITE = r"""
if command -v sha256sum >/dev/null 2>&1; then
    found=$(sha256sum <"$1") || exit 1
    if [ "${found%% *}" != "$4" ]; then echo mismatch; exit 1; fi
    verified=verified
fi
chmod "$3" "$1" || exit 1
sync "$1" 2>/dev/null || sync
if [ -d "$2" ]; then echo directory; exit 1; fi
mv -f "$1" "$2" || exit 1
echo "$verified"
"""

# $1: a path. Prints its size and mode. Pipes are rejected, because opening one hangs the agent.
STAT = r"""
if [ -d "$1" ]; then echo directory; exit 1; fi
if [ ! -e "$1" ]; then echo missing; exit 1; fi
if [ ! -f "$1" ]; then echo special; exit 1; fi
stat -L -c '%s %a' "$1"
"""

# $1: a path, $2: the number of leading bytes to hash. Prints nothing without sha256sum.
HASH = r"""
command -v sha256sum >/dev/null 2>&1 || exit 0
head -c "$2" "$1" | sha256sum
"""

# $1: seconds since 1970. This syntax works with both BusyBox and GNU date.
SET_CLOCK = r"""
date -u -s "@$1" >/dev/null
"""

# $1: the target directory, $2: its parent, $3: the name of a work directory to create. The work
# directory is on the target's file system, so that files can be renamed into place.
PREPARE_UNPACK = r"""
command -v tar >/dev/null 2>&1 || { echo tar; exit 1; }
umask 077
if [ -d "$1" ]; then mkdir "$1/$3" && echo inside
elif [ -e "$1" ] || [ -L "$1" ]; then echo file; exit 1
elif [ -d "$2" ]; then mkdir "$2/$3" && echo beside
else echo parent; exit 1
fi
"""

# $1: the work directory with the archive, $2: the target directory. The archive is extracted in the
# work directory and then moved into place, because tar would change the owners and permissions of
# existing directories. The first walk only checks for conflicts.
UNPACK = r"""
walk() {
    for from in "$2"/* "$2"/.[!.]* "$2"/..?*; do
        [ -e "$from" ] || [ -L "$from" ] || continue
        to=$3/${from##*/}
        if [ -d "$from" ] && [ ! -L "$from" ]; then
            if [ -d "$to" ]; then (walk "$1" "$from" "$to") || exit 1; continue; fi
            if [ -e "$to" ] || [ -L "$to" ]; then printf 'clash %s\n' "$to"; exit 1; fi
        elif [ -d "$to" ] && [ ! -L "$to" ]; then printf 'clash %s\n' "$to"; exit 1
        fi
        [ "$1" = move ] || continue
        if [ -d "$to" ]; then rm -f "$to" || exit 1; fi
        mv -f "$from" "$to" || exit 1
    done
}
umask 022
mkdir "$1/new" && tar -x -o -f "$1/archive" -C "$1/new" && rm "$1/archive" || exit 1
sync
if [ -d "$2" ]; then walk look "$1/new" "$2"; walk move "$1/new" "$2"
else mv "$1/new" "$2" || exit 1
fi
sync
"""

# $1: the directory to copy, $2: the name of a work directory to create; then candidate parents.
# Prints the chosen parent. The parent must be outside $1, because not every tar can exclude the
# work directory from the archive.
PREPARE_PACK = r"""
if [ ! -e "$1" ]; then echo missing; exit 1; fi
if [ ! -d "$1" ]; then echo file; exit 1; fi
command -v tar >/dev/null 2>&1 || { echo tar; exit 1; }
top=$(cd -P "$1" && pwd) || exit 1
if [ "$top" = / ]; then echo whole; exit 1; fi
name=$2; shift 2
umask 077
for place; do
    real=$(cd -P "$place" 2>/dev/null && pwd) || continue
    case $real/ in "$top"/*) continue ;; esac
    if mkdir "$place/$name"; then echo "$place"; exit 0; fi
done
exit 1
"""

# $1: the work directory for the archive, $2: the directory to pack. GNU tar exits with 1 if a file,
# such as a log, changed while being read; the script treats that as success. Error output is
# truncated, because the agent sends it in one message.
PACK = r"""
tar -c -f "$1/archive" -C "$2" . 2>"$1/errors" && exit 0
[ $? = 1 ] && tar --version 2>/dev/null | grep -q GNU && exit 0
tail -n 3 "$1/errors" >&2
exit 1
"""
