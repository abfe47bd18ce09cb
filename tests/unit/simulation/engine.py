"""haop's streaming engine on the simulated servers. Only its files, queries and processes are replaced.

Time passes at each of these, so that a fault can come between any two steps, and the guard can die there.
"""

from concurrent.futures import Future
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import cache
from types import SimpleNamespace

from haop.clients.postgres.replication import StandbyPosition
from haop.core.engines import ids
from haop.core.engines.base import Salvage
from haop.core.engines.streaming import failover, guard_actions, members, recovery, salvage, unconfirmed_standbys
from haop.core.engines.streaming.members import Members
from haop.core.engines.streaming.promotions import Promotions
from haop.core.engines.streaming.sync_standbys import SyncState
from haop.core.project import losses, unskipped_ids
from haop.errors import DeadlineExceeded, HaopError
from haop.model.config.spec import ClusterSpec
from haop.model.history import History
from haop.model.lsn import Lsn
from haop.model.server import Role, Sender
from haop.model.service import Endpoint, ServiceState
from haop.model.settings import synchronous_standby_names
from haop.model.status import ClusterStatus
from tests import observed
from tests.unit.simulation.world import PRIMARY, STANDBY, STEP, Killed, Server, World


class Engine(Members):
    """`Members` of a simulated cluster whose synchronous standbys have confirmed everything."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.spec, self.sync = _spec(len(world.nodes), world.durability), world.durability != "async"
        self.project = SimpleNamespace(
            spec=self.spec, world=world, behind=unconfirmed_standbys._Record(frozenset(), {})
        )
        self.data = self.runtime = Machine(world, self.step)
        self.promotions = PromotionsInMemory(self.data, [*world.nodes])
        self.accounts, self.sessions = SimpleNamespace(admin=None), SimpleNamespace(reusing=nullcontext)
        if self.sync:
            world.nodes["db1"].synchronous = frozenset(world.nodes) - {"db1"}
            unconfirmed_standbys.remove(self.project, world.nodes)

    def step(self) -> None:
        self.world.tick()
        if self.world.guard_dies_next and self.world.guard and self.world.guard.acting:
            raise Killed

    def services(self):
        return {name: name for name in self.world.nodes}

    def peer_endpoints(self):
        return {name: Endpoint(name, 1) for name in self.world.nodes}

    def observe(self, silent=frozenset()) -> ClusterStatus:
        status = self.status(silent)
        self.step()
        return status

    def status(self, silent=frozenset()) -> ClusterStatus:
        return ClusterStatus(tuple(self._node(node, silent) for node in self.world.nodes.values()), observed.NOW)

    def _node(self, node: Server, silent):
        known = {"endpoint": Endpoint(node.name, 1), "timeline": node.timeline, "forks": node.wal.forks}
        service = self.runtime.state(node.name)
        if node.name in silent or not node.serves or node.blocked:
            return observed.unreachable(node.name, "no answer", service=service)
        if node.data == PRIMARY:
            names, senders = synchronous_standby_names(node.synchronous), Connection(self, node).senders()
            return observed.primary(
                node.name, node.wal.length, service=service, synchronous_standby_names=names, senders=senders, **known
            )
        end, receiver = node.wal.length, "streaming" if self.world.receives(node) else None
        position = (max(end - 4, 0), None) if self.world.now < node.replaying_until else (end, end)
        standby = observed.standby(node.name, *position, receiver=receiver, upstream=Endpoint(node.follows, 1), **known)
        return replace(standby, service=service)

    def connect(self, name: str) -> Connection:
        connection = Connection(self, self.world.nodes[name])
        connection.query()
        return connection

    def connected(self, name):
        return nullcontext(self.connect(name))

    def reach(self, endpoint, _login):
        return self.connected(endpoint.host)

    def role_of_data(self, name):
        return {PRIMARY: Role.PRIMARY, STANDBY: Role.STANDBY, None: None}[self.world.nodes[name].data]

    def exit_reason(self, name):
        return "it ended"

    def clean_up_promotion(self, name):
        pass

    def finish_skip(self, name):
        pass

    def repoint(self, standby, primary):
        self.connect(standby).node.follows = primary

    def _end_recovery(self, connection, name, note):
        connection.query()
        if not connection.node.promotable:
            raise HaopError(f"{name} does not end its recovery")
        self.world.promote(connection.node, connection.above + 1)
        self.step()


@cache
def _spec(count: int, durability: str) -> ClusterSpec:
    cluster = {"name": "shop", "postgres": 18, "runtime": "local", "durability": durability}
    cluster |= {"durability": "sync", "sync_strict": True} if durability == "strict" else {}
    nodes = [{"name": f"db{i}", "port": 5431 + i} for i in range(1, count + 1)]
    return ClusterSpec.from_toml({"cluster": cluster, "database": {"name": "shop", "owner": "shop"}, "nodes": nodes})


class Connection:
    """A session on a server, with the queries that the engine sends. It ends with the server's process."""

    def __init__(self, engine: Engine, node: Server) -> None:
        self.engine, self.node, self.since, self.above = engine, node, node.since, 0

    def query(self) -> None:
        self.engine.step()
        if not self.node.serves or self.node.blocked or self.node.since != self.since:
            raise HaopError(f"{self.node.name} does not answer")

    def senders(self) -> tuple[Sender, ...]:
        world, node = self.engine.world, self.node
        return tuple(
            Sender(
                application_name=each.name,
                state="streaming",
                sync_state="quorum" if each.name in node.synchronous else "async",
                flush_lsn=Lsn(each.wal.length),
            )
            for each in world.nodes.values()
            if each.follows == node.name and world.receives(each)
        )

    def set_synchronous(self, names) -> None:
        self.query()
        self.node.synchronous = frozenset(names)

    def sync_state(self) -> SyncState:
        return SyncState(self.senders(), True, Lsn(self.node.wal.length))

    def standby_position(self) -> StandbyPosition:
        self.query()
        end, unused = Lsn(self.node.wal.length), {"receiving": False, "segment": 0, "page": 0, "system": 0}
        return StandbyPosition(
            timeline=self.node.timeline, received=end, replayed=end, forks=self.node.wal.forks, **unused
        )

    def above_timeline(self, highest: int) -> AbstractContextManager[None]:
        self.above = highest
        return nullcontext()


class Machine:
    """The runtime, and its access to the data directories."""

    def __init__(self, world: World, step) -> None:
        self.world, self.nodes, self.step = world, world.nodes, step

    def state(self, name) -> ServiceState:
        node = self.nodes[name]
        intruder = "somebody" if node.manual_start_at is not None else None
        return ServiceState(self.world.state(node), node.fenced, intruder=intruder, needs_rebuild=node.needs_rebuild)

    def start(self, name) -> None:
        self.step()
        self.nodes[name].restarts = True
        self.world.start(self.nodes[name])

    def stop(self, name) -> None:
        self.world.die(self.nodes[name], policy=False)
        self.step()

    def fence(self, name, *, damaged=False) -> None:
        node = self.nodes[name]
        node.restarts, node.due = False, None
        self.step()
        self.stop(name)
        self.world.die(node, policy=False)  # an operator may have been quicker
        node.marker = node.marker if node.needs_rebuild else "stranded" if damaged else "fenced"
        self.step()

    def enforce(self, name) -> str | None:
        if self.nodes[name].manual_start_at is None:
            return None
        self.world.die(self.nodes[name], policy=False)
        return "somebody"

    def reinstate(self, name) -> None:
        self.step()
        self.enforce(name)
        if self.nodes[name].marker == "rewinding":
            raise HaopError(f"{name} cannot start")
        self.nodes[name].marker = "reinstate"

    def rebuilding(self, name) -> bool:
        return self.nodes[name].marker == "rebuild"

    def replacing(self, name) -> bool:
        return False

    def has_file(self, name, path) -> bool:
        """Only history files are asked for."""
        return self.nodes[name].timeline >= int(path.stem, 16)

    def read(self, name, path) -> None:
        """The control file shows no promotion by hand."""

    def is_readable(self, name) -> bool:
        node = self.nodes[name]
        return bool(node.data) and not node.unreadable and node.marker != "rewinding"

    def history_on_disk(self, name, _highest) -> History:
        if not self.is_readable(name):
            raise HaopError("unreadable")
        history = History(self.nodes[name].timeline, Lsn(0), self.nodes[name].wal.forks)
        return replace(history, end=history.begin)

    def salvage_wal(self, dead, name, connection, _highest, *, replay) -> Salvage:
        begin, chosen = connection.standby_position().received, self.nodes[name]
        result = Salvage(node=None, standby=name, begin=begin, end=None, reached=begin, seconds=0.0)
        unreadable = [each for each in dead if not self.is_readable(each)]
        sources = [self.nodes[each] for each in dead if each not in unreadable]
        source = max(sources, key=lambda node: node.timeline, default=None)
        connection.query()  # the disk may fail during this step
        if not source or source.timeline < chosen.timeline or not self.is_readable(source.name):
            return replace(result, trouble="no node has the data of the last primary")
        result = replace(result, node=source.name)
        if not source.wal.begins_with(chosen.wal):
            return replace(result, trouble="the timelines have diverged")
        intact = source.wal if source.damaged is None or chosen.wal is source.wal else source.wal.up_to(source.damaged)
        if intact.begins_with(chosen.wal):
            chosen.wal, chosen.timeline = intact, source.timeline
        result = replace(result, end=Lsn(source.wal.length), reached=Lsn(chosen.wal.length))
        if intact is not source.wal:
            return replace(result, trouble="the WAL is damaged", damaged=True)
        return replace(result, end=None, trouble=f"{unreadable} may have been primary") if unreadable else result


class PromotionsInMemory(Promotions):
    def __init__(self, data, nodes) -> None:
        super().__init__(None, data, nodes)
        self._texts = {}

    def _text(self, record):
        return self._texts.get(record.name)

    def _write(self, record, content) -> None:
        self._texts[record.name] = content


class InOrder(nullcontext):
    """An executor without threads."""

    def __enter__(self):
        return self

    def submit(self, function, *arguments) -> Future:
        future = Future()
        future.set_result(function(*arguments))
        return future


def replace_input_and_output(patched) -> None:
    """Lead the engine's functions for files, queries and waits to the simulated cluster."""
    queries = SimpleNamespace(
        standby_position=Connection.standby_position,
        set_synchronous=Connection.set_synchronous,
        above_timeline=Connection.above_timeline,
        fill_histories=lambda *_: None,
        ensure_slots=lambda *_: None,
        why_commits_did_not_wait=lambda _: None,
    )
    empty = unconfirmed_standbys._Record(frozenset(), {})

    def wait_until(probe, *, deadline, waiting_for, **_):
        for _ in range(int(deadline / STEP)):  # each probe takes a step
            if probe():
                return
        raise DeadlineExceeded(waiting_for)

    for module, name, value in (
        (failover, "replication", queries),
        (members, "replication", queries),
        (failover, "salvage_wal", Machine.salvage_wal),
        (salvage, "history_on_disk", Machine.history_on_disk),
        (failover, "ThreadPoolExecutor", lambda **_: InOrder()),
        (failover, "record", lambda *_, **__: None),
        (recovery, "wait_until", wait_until),
        (guard_actions, "guard_hold", SimpleNamespace(await_promotion_allowed=lambda _: None)),
        (losses, "add", lambda project, _: setattr(project.world, "reported", True)),
        (unskipped_ids, "require", lambda _: False),
        (unskipped_ids, "is_due", lambda _: False),
        (ids, "finish", lambda *_: None),
        (losses, "add_discarded", lambda *_: None),
        (unconfirmed_standbys, "_read", lambda project: project.behind),
        (unconfirmed_standbys, "_write", lambda project, record: setattr(project, "behind", record)),
        (unconfirmed_standbys, "forget", lambda project: setattr(project, "behind", empty)),
    ):
        patched.setattr(module, name, value)
