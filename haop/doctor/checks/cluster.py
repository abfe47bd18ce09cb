"""The findings of `haop status` as checks, each with its reason."""

from collections.abc import Callable, Iterator

from haop.doctor.facts import Facts
from haop.model.diagnosis import Check, Group, Results, Symptom
from haop.model.finding import NOT_EXAMINED, Finding, Gap

_SECOND_PRIMARY = "An old primary that starts again accepts writes that no other node has."
_WAL_REMOVED = "A standby whose WAL was removed can never catch up."
_SLOT = "An inactive slot retains WAL until the disk is full."
_LIBRARY = "Another build may sort text differently: indexes are silently wrong after a promotion."
_SYNC = "If the only synchronous standby dies, all commits are blocked."
_ZERO_LOSS = "`zero_loss` promises that no acknowledged write is lost, even if all nodes are."
_WRITERS = "A restore has to know which of two clusters is production."
_BACKUP = "A standby replays a DROP TABLE within milliseconds; only a backup has what was there before."
_DOWN = (
    "While a node is down, the next failure is an outage; a hanging primary may resume and accept writes that are lost."
)
_REFUSES = (
    "A server without free connections, or with another password, still serves its connected clients: replacing it "
    "would be an outage (PostgreSQL's manual, 'Connections and Authentication')."
)
_LOCKED_OUT = (
    "A healthy server may still refuse the application: ALTER ROLE and ALTER DATABASE take effect at the next login "
    "(PostgreSQL's manual, 'ALTER ROLE')."
)
_ENDPOINT = "An application that knows one host reaches the primary only through the endpoint."
_ONE_HOST = "An application that names one node fails from the first failover on, although every server is healthy."
_POOLED = "A pooler that runs may be paused, refuse the application, or lead to a standby."
_OWNER = "A routine of a single container has another effect on an adopted database."
_LINES = "Without haop's lines the service does not lead to the cluster."
_SUPERUSER = "The pooler gets no verifier of a superuser: with one it could take over the cluster."
_MEMORY = "The kernel kills a container that exceeds its memory limit (PostgreSQL's manual, 'Linux Memory Overcommit')."
_QUORUM = "Patroni keeps or elects a primary only with a majority of etcd's members (Patroni's documentation, 'FAQ')."
_HIDDEN = "Patroni may promote a node that no application knows."
_QUOTA = (
    "After its NOSPACE alarm etcd refuses writes until the alarm is disarmed (etcd's documentation, 'Maintenance')."
)
_LAG_LIMIT = "Patroni promotes no standby that lacks more WAL than patroni.maximum_lag_on_failover."
_CANDIDATE = "With durability sync, Patroni promotes only a standby that it has recorded as synchronous in etcd."
_PLAIN_TEXT = "`docker inspect` shows environment variables to every user of Docker."

_SECOND_MACHINE = "A follower is never promoted by itself: two machines cannot vote."
_FOLLOWER = "What the follower lacks is lost with the first machine."
_CONSUMER = "A new slot begins at the present: its consumer misses the changes in between."
_FOLDER = "Containers mount their secrets from the project's folder: without them they cannot restart."
_FOREIGN_DATA = (
    "Data of another cluster can never follow this primary (PostgreSQL's manual, 'Streaming Replication Protocol')."
)
_CHECKSUMS = "Without data checksums, damaged pages go unnoticed (PostgreSQL's manual, 'Data Checksums')."
_ARCHIVE = "If archive_command hangs, WAL fills the disk and every shutdown is delayed."
_OUTSIDE = "Two servers that write to the same folder destroy it; data outside the volume is lost with the container."
_TLS = "Without TLS, every row is readable on the network (PostgreSQL's manual, 'Secure TCP/IP Connections with SSL')."
_LAG = "Lag is measured in bytes: lag in seconds grows on an idle cluster."
_WRAPAROUND = "Without it, writes end (PostgreSQL's manual, 'Preventing Transaction ID Wraparound Failures')."
_VACUUM = "Vacuum removes no row that an open transaction may still see."
_CONNECTIONS = "A server without a free connection refuses new clients."
_TIMELINE = "'requested timeline is not a child of this server's history'."


def _no_gaps(_: Facts) -> Iterator[Gap]:
    return iter(())


def _status_gaps(facts: Facts) -> Iterator[Gap]:
    if isinstance(facts.assessment, Gap):
        yield facts.assessment


def _node_gaps(facts: Facts) -> Iterator[Gap]:
    yield from facts.node_gaps()


def _role_gaps(facts: Facts) -> Iterator[Gap]:
    yield from facts.role_gaps()


def _primary_gaps(facts: Facts) -> Iterator[Gap]:
    yield from facts.primary_gaps()


def _replication_gaps(facts: Facts) -> Iterator[Gap]:
    yield from facts.primary_gaps()
    yield from facts.node_gaps()


def _check(
    code: str, title: str, why: str, gaps: Callable[[Facts], Iterator[Gap]] = _status_gaps, runtime: str | None = None
) -> Check[Facts]:
    def judge(facts: Facts) -> Results:
        yield from gaps(facts)
        # Any part of haop status may be the one that would have had this finding.
        yield from (Gap(each.message, failed=True) for each in facts.finding_codes.get(NOT_EXAMINED, ()))
        yield from map(symptom, facts.finding_codes.get(code, ()))

    group = Group.CONTAINERS if runtime == "compose" else Group.CLUSTER
    return Check(code=code, group=group, title=title, why=why, judge=judge, runtime=runtime)


def symptom(finding: Finding) -> Symptom:
    """A finding of `haop status` without its code."""
    return Symptom(severity=finding.severity, message=finding.message, node=finding.node, hint=finding.hint)


CLUSTER: tuple[Check[Facts], ...] = (
    _check("no-primary", "there is a primary", "Without a primary, every write fails."),
    _check("two-primaries", "there is only one primary", _SECOND_PRIMARY, _role_gaps),
    _check("unreachable", "every node answers", _DOWN),
    _check("connections-full", "every node has a free connection for haop", _REFUSES),
    _check("refuses-haop", "every node accepts haop's login", _REFUSES),
    _check("application-refused", "the application can connect", _LOCKED_OUT, _primary_gaps),
    _check("application-read-only", "the application can write", _LOCKED_OUT, _primary_gaps),
    _check("role-hindered", "haop's own roles can connect", _LOCKED_OUT, _primary_gaps),
    _check("endpoint-refused", "the endpoint leads to the primary", _ENDPOINT),
    _check("endpoint-restarted", "the endpoint has not died lately", _ENDPOINT),
    _check("writes-to-standby", "no application writes to a standby", _ONE_HOST, _primary_gaps),
    _check("pooler-refused", "the application can write through the pooler", _POOLED),
    _check("pooler-superuser", "the pooler accepts the application's role", _SUPERUSER),
    _check("files-put-back", "the adopted volume has the cluster's own files", _OWNER),
    _check("volume-incomplete", "the stopped volume has every commit", _OWNER),
    _check("stopped-with-stack", "the nodes were not stopped with the application", _OWNER),
    _check("service-replaced", "the adopted service is the endpoint", _LINES),
    _check("lines-missing", "the application's Compose files have haop's lines", _LINES),
    _check(
        "folder-moved", "the application's folder is where haop knows it", "A node cannot start without its folder."
    ),
    _check("image-changed", "the nodes run the image of the application's Compose file", _OWNER),
    _check("clients-outdated", "pg_dump in the adopted service has the nodes' version", "An older one writes no dump."),
    _check("data-kept", "docker compose down --volumes was not run lately", _OWNER),
    _check("password-held", ".env has the application's password", _OWNER),
    _check("source-silent", "the machine that takes the writes answers", _SECOND_MACHINE),
    _check("source-no-primary", "the machine that takes the writes has a primary", _SECOND_MACHINE),
    _check("superseded", "the other machine has not taken the writes over", _SECOND_PRIMARY),
    _check("follower-silent", "the follower answers", _FOLLOWER),
    _check("follower-broken", "the follower is streaming", _FOLLOWER),
    _check("follower-lagging", "the follower does not lag", _FOLLOWER),
    _check("follower-outdated", "the follower has the source's settings and passwords", _FOLLOWER),
    _check("follower-ended", "the relation with the other machine has not ended", _FOLLOWER),
    _check("fenced", "no node is fenced", _SECOND_PRIMARY),
    _check("fence-broken", "no server is running on the data of a fenced node", _SECOND_PRIMARY),
    _check(
        "interrupted",
        "no switchover or drill was interrupted",
        "An injected fault that remains is an outage.",
        _no_gaps,
    ),
    _check("in-progress", "no switchover or drill is running", "Nodes are down on purpose until it ends."),
    _check("guard-absent", "the guard is running", "Without the guard there is no automatic failover."),
    _check(
        "guard-stalled",
        "the guard is responding",
        "While the guard is stopped or hangs, there is no automatic failover.",
    ),
    _check("guard-no-runtime", "the guard can fence and start the nodes", "No standby is promoted without a fence."),
    _check("guard-outdated", "the guard runs the installed haop", "A guard keeps the code that it was started with."),
    _check("guard-not-installed", "the guard starts at boot", "Without the guard there is no failover and no alert."),
    _check("guard-paused", "the guard is not paused", "While the guard is paused, there is no automatic failover."),
    _check("record-damaged", "no record of unfinished work is damaged", "It says which nodes may start."),
    _check("step-failed", "the last steps of a restore or an upgrade are done", "Backups or roles may be missing."),
    _check("subscription-disabled", "no restore has disabled a subscription", "Its tables get no more changes."),
    _check("upgrade-interrupted", "no upgrade was interrupted", "Half an upgrade leaves no primary, or no standby."),
    _check("upgrade-running", "no upgrade is running", "During an upgrade there is no automatic failover."),
    _check("upgrade-data-kept", "no data of another version are kept", "They take as much disk as the cluster."),
    _check(
        "guard-not-a-service", "the guard runs as haop.toml says", "A process of the host needs more to start at boot."
    ),
    _check("nobody-told", "notifications can be sent", "Without an address that works, no alert is delivered."),
    _check("drill-overdue", "no drill is overdue", "Only a drill shows that failover still works."),
    _check(
        "key-ignored",
        "every key of haop.toml has an effect",
        "An ignored key suggests behaviour that haop does not provide.",
    ),
    _check("folder-lost", "the files of all running nodes exist", _FOLDER, _status_gaps),
    _check("foreign-node", "all nodes belong to one cluster", _FOREIGN_DATA, _node_gaps),
    _check("versions-differ", "all nodes run the same version", _LIBRARY, _node_gaps),
    _check("checksums-off", "data checksums are on", _CHECKSUMS, _node_gaps),
    _check("tls-off", "connections are encrypted", _TLS, _node_gaps),
    _check("not-streaming", "every standby is streaming", _WAL_REMOVED, _replication_gaps),
    _check("lagging", "no standby lags", _LAG, _replication_gaps),
    _check("delayed", "no standby has a replay delay", _LAG, _replication_gaps),
    _check("timeline-diverged", "every standby is on the primary's timeline", _TIMELINE, _replication_gaps),
    _check("wal-removed", "the primary has the WAL that standbys need", _WAL_REMOVED, _replication_gaps),
    _check("slot-missing", "every standby has a replication slot", _WAL_REMOVED, _primary_gaps),
    _check("slot-lost", "no slot is lost", _WAL_REMOVED, _primary_gaps),
    _check("slot-inactive", "every replication slot is active", _SLOT, _primary_gaps),
    _check("logical-slot-lost", "no logical slot is lost", _CONSUMER, _primary_gaps),
    _check("logical-slot-stays", "every logical slot would follow a failover", _CONSUMER, _primary_gaps),
    _check("logical-consumers-wait", "logical consumers wait for no absent standby", _SLOT, _primary_gaps),
    _check("tablespace", "every tablespace is in its node's own folder or volume", _OUTSIDE, _node_gaps),
    _check("path-outside", "every path setting is in its node's own folder or volume", _OUTSIDE, _node_gaps),
    _check("archiving", "WAL is archived", _ARCHIVE, _primary_gaps),
    _check("commits-lost", "no loss of commits is open", "Clients were told that these writes were stored."),
    _check("not-examined", "haop status sees every part", "What is not examined may be broken."),
    _check("disk-unwritable", "no disk refuses writes", "A server on a read-only disk still answers.", _node_gaps),
    _check("disk-full", "every server can write to its disk", "A server with a full disk still answers.", _node_gaps),
    _check("disk-filling", "no disk will be full within a day", "A full disk stops the primary.", _node_gaps),
    _check("slot-growing", "no slot retains much WAL", "A slot retains WAL until its reader has it.", _node_gaps),
    _check("transaction-id-age", "vacuum freezes old rows in time", _WRAPAROUND, _primary_gaps),
    _check("long-transaction", "no transaction has been open for long", _VACUUM, _primary_gaps),
    _check("connections-high", "every node has connections to spare", _CONNECTIONS, _node_gaps),
    _check("connections-short", "no node is about to refuse clients", _CONNECTIONS, _node_gaps),
    _check("deadlocks", "deadlocks are rare", "Each deadlock ends a transaction with an error.", _node_gaps),
    _check("checkpoints-forced", "checkpoints come on time", "Each checkpoint makes writes slower.", _primary_gaps),
    _check("sync-unsatisfied", "there is a synchronous standby", _SYNC, _primary_gaps),
    _check("zero-loss-off", "commits wait for the archive", _ZERO_LOSS, _primary_gaps),
    _check(
        "backup-disk",
        "the backups have a disk of their own",
        "One failed disk would lose the database and its backups.",
    ),
    _check("backup-none", "a backup can be restored", _BACKUP),
    _check("backup-one-host", "the backups outlive a host", "A lost host would take them with it.", runtime="hosts"),
    _check("backup-anew", "all earlier backups are there", "A disk that is not mounted looks like an empty folder."),
    _check("backup-behind", "the archive has the newest WAL", "What is not archived cannot be restored."),
    _check("backup-failed", "the last backup succeeded", _BACKUP),
    _check("backup-old", "the scheduled backups are taken", _BACKUP),
    _check("backup-untested", "the last test restored a backup", "Only a restore proves that a backup works."),
    _check("offsite-failed", "the backups are copied elsewhere", "A fire destroys the machine with all its disks."),
    _check("backup-second-writer", "one cluster writes to the repository", _WRITERS),
    _check("offsite-second-writer", "one cluster writes to the offsite store", _WRITERS),
    _check("backup-disk-full", "the backups' disk has space", "Without space, no WAL is archived."),
    _check("backup-unknown", "the backup service answers", _BACKUP),
    _check("etcd-silent", "every member of etcd answers", _QUORUM, runtime="hosts"),
    _check("etcd-full", "etcd accepts writes", _QUOTA, runtime="hosts"),
    _check("patroni-silent", "Patroni of the primary answers", _QUORUM, runtime="hosts"),
    _check("leader-differs", "Patroni and the servers agree on the primary", _SECOND_PRIMARY, runtime="hosts"),
    _check("no-candidate", "Patroni would promote a standby", _CANDIDATE, runtime="hosts"),
    _check("lag-above-limit", "a standby is near enough for a failover", _LAG_LIMIT, runtime="hosts"),
    _check("lag-prevents-failover", "no lag has prevented a failover", _LAG_LIMIT, runtime="hosts"),
    _check("standby-nofailover", "no standby is tagged nofailover", _CANDIDATE, runtime="hosts"),
    _check("fence-failed", "each host can cut off a silent primary", "fast_failover needs that.", runtime="hosts"),
    _check("fence-standing", "no host is cut off from a primary", "Its standby gets no WAL from it.", runtime="hosts"),
    _check("member-not-in-haop-toml", "Patroni has only the nodes of haop.toml", _HIDDEN, runtime="hosts"),
    _check("primary-not-in-haop-toml", "the primary is a node of haop.toml", _HIDDEN, runtime="hosts"),
    _check("etcd-members-differ", "etcd has the members of haop.toml", _QUORUM, runtime="hosts"),
    _check("env-outdated", ".env is the cluster's", "With former passwords haop cannot log in.", runtime="hosts"),
    _check("images-differ", "all nodes run the same image", _LIBRARY, runtime="compose"),
    _check("out-of-memory", "no container ran out of memory", _MEMORY, runtime="compose"),
    _check(
        "cut-off",
        "every container is connected to its networks",
        "A disconnected container is unreachable, and gets another address when it is reconnected.",
        runtime="compose",
    ),
    _check(
        "addon-down",
        "all sidecar services are running",
        "An application that stopped raises no alarm.",
        runtime="compose",
    ),
    _check(
        "addon-unhealthy",
        "all sidecar services are healthy",
        "A running container may still not answer.",
        runtime="compose",
    ),
    _check(
        "secrets-in-environment", "no password is in an environment variable", _PLAIN_TEXT, _no_gaps, runtime="compose"
    ),
)
