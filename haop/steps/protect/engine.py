"""The engine of a protected container: it observes one server, and changes no role."""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from haop.backup.config import Archive, archive_with_files
from haop.core.accounts import Accounts
from haop.core.engines.nodes import Nodes
from haop.core.project import Project, Secrets
from haop.errors import DeadlineExceeded
from haop.model.config.container import NODE
from haop.model.config.sidecar_roles import RunsGuard, StoresConfiguration
from haop.model.finding import Finding, Severity, advice, not_examined
from haop.model.hint import Hint, only_up
from haop.model.server import Role
from haop.model.service import Service, State
from haop.model.settings import ARCHIVE, Restarts
from haop.model.status import ClusterStatus, Unreachable
from haop.steps.protect import definition
from haop.steps.protect.records import SWAP, Verdict
from haop.steps.protect.runtime import ContainerRuntime
from haop.steps.protect.server import is_running
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_START_SECONDS, _RECONNECT_SECONDS = 20.0, 8.0


class ObservingEngine(Nodes):
    """Only a whole restore stops or starts the container."""

    guard_operations = None
    runtime: ContainerRuntime

    def __init__(self, project: Project, secrets: Secrets, runtime: ContainerRuntime, accounts: Accounts) -> None:
        super().__init__(project, secrets, runtime, accounts)
        self._server = runtime.server

    def services(self) -> Mapping[str, Service]:
        return {}

    def observe(self, silent: frozenset[str] = frozenset()) -> ClusterStatus:
        status = super().observe(silent)
        (node,) = status.nodes
        if isinstance(node, Unreachable) and node.service.state is State.RUNNING and not node.endpoint.port:
            reason = "other data" if node.service.other_data else self._server.examine().why
            return replace(status, nodes=(replace(node, reason=reason),))
        return status

    def role_on_disk(self, name: str, /) -> Role | None:
        return Role.PRIMARY if name == NODE else None

    def findings(self, status: ClusterStatus) -> Iterator[Finding]:
        """Yield what keeps a running backup service from protecting a server that answers."""
        has_other_data = status.node(NODE).service.other_data
        if not (status.primary or has_other_data) or self.runtime.state(Archive.name).state is not State.RUNNING:
            return
        if has_other_data:
            from haop.steps.protect import provisional  # noqa: PLC0415 - `haop status` mostly needs none of it

            yield from provisional.findings(self._server)
            return
        if (examined := self._server.examine()).verdict is Verdict.UNKNOWN:
            yield not_examined("whether the container has the data of the backups", examined.why)
        elif not status.sender(ARCHIVE) and not self._awaits_archive(_RECONNECT_SECONDS):
            yield Finding(
                code="backup-disconnected",
                severity=Severity.ERROR,
                node=Archive.name,
                message="the backup service receives no WAL: new writes have no backup",
                hint=only_up("set up haop's roles and rules again") + f"; if it stays: haop logs --node {Archive.name}",
            )
        if self.runtime.has_outdated_image():
            hint = Hint("to test the backups with it: haop up --yes", "up")
            yield advice(code="restart-needed", message="the container has a new image", hint=hint)

    def check(self, services: Mapping[str, Service]) -> None:
        """Record the container's definition, if it goes to the offsite store, or leads to the files to back up."""
        sidecars = self.spec.sidecars
        stores = StoresConfiguration.among(sidecars).values()
        if archive_with_files(sidecars) or any(store.include_configuration for store in stores):
            definition.record(self.runtime)

    def converge(
        self,
        services: Mapping[str, Service],
        progress: Progress,
        *,
        accept_loss: bool = False,
        before_clones: Callable[[], None] | None = None,
    ) -> str:
        """Start haop's services, and set the server up for them. Other data get provisional backups."""
        from haop.steps.protect import provisional, setup, swap  # noqa: PLC0415 - `haop status` needs none of them

        if SWAP.exists(self.project):
            with progress.step("end the restore, and set the former data aside"):
                swap.resume(self.runtime)
        names = [name for name in services if not isinstance(self.spec.sidecars[name], RunsGuard)]
        if started := [name for name in names if self.runtime.state(name).state is not State.RUNNING]:
            with progress.step(f"start {', '.join(started)}"):
                for name in started:
                    self.runtime.resume(name)
                    self.runtime.start(services[name])
        self.runtime.remove_unused_network()
        with suppress(DeadlineExceeded):  # the status says why
            wait_until(self._is_examined, deadline=_START_SECONDS, pause=0.3, waiting_for=f"{self.spec.container}")
        if self._server.examine().verdict is Verdict.OWN:
            with progress.step("set up haop's roles, rules and settings"):
                setup.add(self._server.client(), self.secrets)
                if not self.observe().sender(ARCHIVE):  # it gets no address before its roles exist
                    self._server.examine(again=True)
        elif self._server.examine().has_other_data:
            with tolerated("the other data are not backed up"), progress.step("begin the backups of the other data"):
                provisional.start(self._server, self.secrets, self.spec.postgres)
        return f"started {', '.join(started)}" if started else "nothing to start"

    def _is_examined(self) -> bool:
        can_be = is_running(self._server.inspect()) and self.runtime.stack.is_running(Archive.name)
        return not can_be or self._server.examine().verdict is not Verdict.UNKNOWN

    def _awaits_archive(self, seconds: float) -> bool:
        """Wait until the backup service receives WAL; return False if it does not, although there is a primary."""

        def is_settled() -> bool:
            status = self.observe()
            return not status.primary or status.sender(ARCHIVE) is not None

        if not is_settled():  # The service may lack the server's address, which the guard sends only twice a minute.
            self._server.examine(again=True)
        with suppress(DeadlineExceeded):
            return wait_until(is_settled, deadline=seconds, pause=0.3, waiting_for="the archive")
        return False

    def pending(self, outdated: Collection[str] = ()) -> Restarts:
        return Restarts(settings={}, outdated=tuple(outdated))

    def stop(self, node: str) -> None:
        self.runtime.stop(node)  # only an orphan of haop's own stack

    def activate_restored_data(self, node: str, primary: str) -> None:
        from haop.steps.protect import swap  # noqa: PLC0415 - see above

        swap.replace_data(self.runtime)
