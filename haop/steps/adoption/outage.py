"""After an error of `haop adopt`: the old container starts again, unless the cluster may have taken writes."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from haop.application import database_service, override_file
from haop.application.adoption_record import AdoptionRecord
from haop.core.cluster import Cluster
from haop.core.operations.outage import Outage
from haop.errors import HaopError, Refused
from haop.model.config.spec import node_image
from haop.steps.adoption import verification
from haop.steps.adoption.container import OldContainerClient
from haop.system.programs import defer_signals
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


class AdoptionOutage(Outage):
    """Ends the outage of a failed adoption by starting the old container or, after the switch, the cluster.

    Either way, the same command resumes the adoption.
    """

    def __init__(self, cluster: Cluster, docker: OldContainerClient, progress: Progress) -> None:
        super().__init__(cluster, progress)
        self._docker = docker
        self._is_switched = False

    def switch(self) -> None:
        """Make later errors start the cluster instead of the old container, because the cluster may take writes.

        This only sets a flag. Call it before db1 starts.
        """
        self._is_switched = True

    @contextmanager
    def ended_on_error(self, *unless: type[Exception]) -> Iterator[None]:
        """Make the database available again if the block raises an error other than `unless`.

        Also mends what still runs: an endpoint that holds clients, or an old container without restart policy.
        """
        with super().ended_on_error(*unless):
            try:
                yield
            except unless:
                raise
            except Exception:
                with tolerated("the old container was not put back as it was", HaopError, OSError):
                    if self._is_switched:
                        with suppress(HaopError):  # it is stopped, or admits them by itself after a minute
                            verification.admit_clients(self.cluster)
                    elif not self.cause():
                        self._reinstate_old_container(self._record)
                raise

    def cause(self) -> str | None:
        """Return why clients have no database now, or None; until `switch`, only the old container is checked."""
        if self._is_switched:
            return super().cause()
        old = self._docker.find(self._record.container)
        return None if old.running and not old.managed_by_haop else f"{old.name} is stopped"

    def start(self) -> None:
        """Start the old container again with its data; after `switch`, start the cluster and admit its clients."""
        if not self._is_switched:
            with defer_signals(), self.progress.step(f"start {self._record.container} again, with all its data"):
                self._start_old(self._record)
            return
        database_service.start(cluster := self.cluster, self.progress)
        with suppress(HaopError):  # it admits them by itself after a minute
            verification.admit_clients(cluster)
        super().start()

    def result(self) -> str:
        """Return the message that the database runs again, in the cluster or in the old container."""
        return f"{super().result()}, in {'the cluster' if self._is_switched else self._record.container}"

    def remedy(self) -> str:
        """Return the hint with the command that resumes the adoption."""
        return f"remove the cause, then: {self._record.command(self.project.root)}"

    @property
    def _record(self) -> AdoptionRecord:
        record = AdoptionRecord.read(self.project.root)
        assert record
        return record

    def _start_old(self, record: AdoptionRecord) -> None:
        self._docker.require_no_server(record.taken)
        cluster, spec = self.cluster, self.project.spec
        if any(cluster.engine.role_on_disk(node.name) for node in spec.nodes[1:]):  # `haop up` after an interruption
            raise HaopError("the cluster has a standby, which could become a second primary")
        with ExitStack() as on_error:
            try:
                if record.prepared and not record.dump:
                    self._docker.move_back(node_image(spec), record, ())
            except Refused:
                raise
            except HaopError:  # the same cause may have prevented the move; no server starts on a part of the files
                on_error.callback(self._docker.stop, record.id)
            self._reinstate_old_container(record)
            self._docker.await_server(record.container)
            on_error.pop_all()

    def _reinstate_old_container(self, record: AdoptionRecord) -> None:
        if record.moved:  # a dump is out of date from now on
            record.save(self.project.root, moved=False)
        self._docker.start(self._docker.find(record.container).id, record.restart)
        if record.override:
            override_file.remove(record.override)
