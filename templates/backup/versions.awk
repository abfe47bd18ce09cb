# Reduces the output of pg_waldump to the versions of rows in one database. These rules precede those of changes.awk, whose
# functions they call, and which handles the lines "read" and "end". A PLACE is a ctid, as 65536 * block + offset.
#
# Other input:  database OID
#
# Output:       XID KIND FILENODE OLD-PLACE NEW-PLACE   i inserted, u updated, d deleted, m moved to another partition;
#                                                       0 is no place, and offset 65535 stands for several rows of a block
#               commit LSN TIME XID...                  of a transaction with such lines

function place(block, offset) { return sprintf("%.0f", 65536 * block + offset) }

function print_version(  file, block, old, new, kind) {
    file = file_of(substr(desc, index(desc, "#0: rel ")))
    if (index(file, wanted_database) != 1) return
    block = number_after("blk", desc)
    old = new = 0
    if (desc ~ /^[IM]/) {
        kind = "i"
        new = place(block, desc ~ /^I/ ? number_after("off", desc) : 65535)
    } else if (desc ~ /^D/) {
        if (desc ~ /flags:? 0x.[89A-F]/) return  # ON CONFLICT takes its own row back
        kind = desc ~ /flags:? 0x[13579BDF]/ ? "m" : "d"
        old = place(block, number_after("off", desc))
    } else {
        kind = "u"
        new = place(block, number_after("new.off", desc))
        if (desc ~ /#1: rel [^ ]+ blk/) block = number_after("#1: rel [^ ]+ blk", desc)
        old = place(block, number_after("off", desc))
    }
    print xid, kind, substr(file, length(wanted_database) + 1), old, new
    has_versions[xid]
}

function print_commit(  left, writers) {
    if (desc ~ /^[A-Z]+_PREPARED/) xid = number_after("PREPARED", desc)
    for (left = split(xid list_after("; subxacts:"), xids, " "); left; left--) {
        if (xids[left] in has_versions) { writers = writers " " xids[left]; delete has_versions[xids[left]] }
    }
    if (writers != "" && desc ~ /^C/) print "commit", position_and_time() writers
}

/^rmgr: / {
    begun = 1
    desc = substr($0, index($0, "desc: ") + 6)
    xid = substr($0, index($0, ", lsn: ") - 10, 10)
    sub(/^ +/, "", xid)
    if (/^rmgr: Heap/) { if (desc ~ /^(HOT_UPDATE|UPDATE|INSERT|DELETE|MULTI_INSERT)/) print_version() }
    else if (/^rmgr: Transaction/) { if (desc ~ /^(COMMIT|ABORT)/) print_commit() }
    next
}
!begun && $1 == "database" { wanted_database = $2 "/" }
