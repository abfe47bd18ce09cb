# shellcheck shell=sh
# This precedes the script of each kind of server, which runs in the server's own container with one of these commands:
#   ready   succeeds once the server takes logins, and is not the temporary one of an image's first start
#   prepare prints the live files that a dump replaces, and nothing if the server needs no dump; Redis also saves
#   dump    writes the dump to the standard output, and then waits for the end of the standard input
#   load    reads a dump from the standard input, into a new server
set -eu

fail() {
    echo "$1" >&2
    exit 1
}

# Prints the first of these variables that is set. Images have three spellings for one that names a file.
secret() {
    for name; do
        eval "value=\${$name-} file=\${${name}_FILE-\${${name}__FILE-\${FILE__$name-}}}"
        if [ "${value-}" ]; then printf '%s\n' "$value" && return; fi
        if [ "${file-}" ]; then cat "$file" && return; fi
    done
}
