# --- The old programs, for pg_upgrade in the new image. PostgreSQL finds its files relative to its programs.

export_programs() {
    if [ -z "$in_container" ]; then ln -s "$HAOP_BINDIR" "$work/bin"; return; fi
    bindir=$("${bin}pg_config" --bindir) libdir=$("${bin}pg_config" --pkglibdir) sharedir=$("${bin}pg_config" --sharedir)
    root=$work/programs
    mkdir -p "$root$bindir" "$root$libdir" "$root$sharedir" "$root/needed"
    for program in postgres pg_controldata pg_ctl pg_resetwal; do cp "$bindir/$program" "$root$bindir/"; done
    find "$libdir/" -maxdepth 1 -name '*.so*' ! -name 'llvmjit*' -exec cp -L {} "$root$libdir/" \;
    cp -a "$sharedir/." "$root$sharedir/"
    # The ldd of musl reads only its first argument.
    for file in "$root$bindir"/* "$root$libdir"/*; do ldd "$file" 2>/dev/null || true; done |
        sed -n 's/.* => \(\/[^ ]*\).*/\1/p' | sort -u | while read -r library; do cp -L "$library" "$root/needed/"; done
    # On Alpine, ICU's data are in a file of their own, not in a library.
    for file in /usr/share/icu/*/icudt*.dat; do
        if [ -f "$file" ]; then mkdir -p "$root/icu"; cp "$file" "$root/icu/"; fi
    done
    chmod -R a+rX "$root"
    ln -s "$root$bindir" "$work/bin"
}

# Keeps only the libraries that the new image lacks. So the old programs run with the new C library.
import_programs() {
    if [ "$in_container" ]; then
        for library in "$work/programs/needed"/*; do
            for folder in /lib /usr/lib /usr/local/lib /usr/lib/*-linux-*; do
                if [ -e "$folder/${library##*/}" ]; then rm -f "$library"; fi
            done
        done
    fi
    use_old_libraries
    "$work/bin/postgres" --version >"$private/why" 2>&1 ||
        fail 'the old programs do not run in the new image, which has another C library' "$private/why"
}

use_old_libraries() {
    if [ -z "$in_container" ]; then return; fi
    export LD_LIBRARY_PATH="$work/programs/needed"
    if [ -d "$work/programs/icu" ]; then  # the variable replaces the default folder, which the new programs need
        ICU_DATA=$(printf '%s:' /usr/share/icu/*)$work/programs/icu
        export ICU_DATA
    fi
}

begin() {  # method
    rm -rf "$work"
    mkdir -m 711 "$work"
    if [ "$1" = link ]; then export_programs; fi
}
