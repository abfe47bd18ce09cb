"""A promotion serves the clients first: their routes and the application do not wait for standby and backups."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from haop.addons.endpoint.feature import FEATURE as ENDPOINT
from haop.addons.pooler.config import poolers
from haop.addons.pooler.feature import FEATURE as POOLER
from haop.application import database_service, stopping
from haop.application.override_record import override_of
from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration
from haop.core.operations.apply import apply
from haop.core.project import ENV, Project
from haop.core.state.records import pairing
from haop.errors import HaopError, Refused
from haop.model.health import commits_wait
from haop.model.hint import Hint
from haop.model.service import State
from haop.steps.file_sync import containers, synced_mounts
from haop.steps.follow.application import readiness, starting
from haop.steps.follow.application.image_link import OtherMachine
from haop.steps.follow.application.service_images import stale_hint, stale_message
from haop.steps.follow.promotion_plan import PromotionKind, PromotionPlan
from haop.steps.follow.records import CONSENT_TO_START, Consent
from haop.system.clock import scaled
from haop.system.dialogue import Operator
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

# On a small machine a clone beside it doubles the time of that start. Many applications have no health check.
_HEAD_START_SECONDS = 5.0


class Serving:
    """Starts the routes and the application during a promotion.

    The methods are in the order of their use. A failure of the application does not end the promotion.
    """

    def __init__(self, project: Project, plan: PromotionPlan, operator: Operator) -> None:
        self._project, self._plan, self._operator = project, plan, operator
        self._application = starting.Application(project, plan.services or ()) if override_of(project) else None
        self._was_tried = False
        self.command: str | None = None  # that the operator must type
        self.failure: HaopError | None = None

    def record_consent(self) -> None:
        """Record whether the application is to start, so that the choice outlasts an interruption."""
        plan = self._plan
        consent = Consent(plan.next_term, plan.services or ())
        with tolerated("after an interruption, the application needs --start-application", OSError):
            CONSENT_TO_START.write(self._project, consent if plan.starts_application else None)

    def renew_service(self, cluster: Cluster) -> None:
        """Start the adopted service, and recreate its container if it is outdated.

        On a former source the adopted service may be older than the Compose files, and lack a network or a name.

        Only until this cluster is the source: then its nodes may stop with that container.
        """
        with tolerated("the adopted service may not fit the Compose files", HaopError, OSError):
            database_service.start(cluster, self._operator, renews=True)

    def prepare(self, cluster: Cluster) -> None:
        """Prepare the adopted service, the application's containers and the poolers while the source still serves."""
        self.renew_service(cluster)
        if self._application and self._plan.can_wait:  # in an emergency no image may delay the database
            if self._plan.starts_application:
                self._create(self._application)
            elif synced_mounts.read_if_enabled(self._project):
                self._application.get_images(self._origin(), self._operator)
        with tolerated("the pooler will start later"):
            _start_poolers(Cluster.of(cluster.project.whole), self._operator)

    def serve(self, cluster: Cluster) -> bool:
        """Start the proxies, the poolers and, if agreed, the application on the promoted machine, at most once.

        Returns False if there is no primary, commits wait for a standby, or a proxy does not start. A failure of the
        application is left in `failure`.
        """
        if self._was_tried:
            return True
        primary = cluster.engine.observe().primary
        if not primary or commits_wait(cluster.project.spec, primary.server):
            return False
        try:
            containers.reconcile(cluster)  # the file sync must not write beside the application
            _start_routes(cluster, self._operator)
        except HaopError as error:  # `haop up` may repair it
            self._fail(error)
            return False
        self._was_tried, self.failure = True, None
        if self._application:
            self._start(self._application)
            with tolerated("the application's password was not examined", HaopError, OSError):
                self._examine_passwords(cluster, primary.name)
        return True

    @contextmanager
    def serve_on_error(self) -> Iterator[None]:
        """Serve the clients if the block fails after this machine has claimed the writes, and re-raise the error.

        An error after the promotion must not leave the application stopped on both machines.
        """
        try:
            yield
        except HaopError, OSError:
            if (stage := pairing.stage_of(self._project.records)) and stage.claims_writes:
                with tolerated("the application was not started", HaopError, OSError):
                    self.serve(Cluster.of(desired_configuration.applied_project(self._project.root).whole))
            raise

    def verify(self) -> None:
        """Check that the started application runs, and set `failure` if it does not.

        Call it at the end, when an application that cannot work has had the time to fail.
        """
        if not (self._application and self._plan.starts_application) or self.failure:
            return
        if not self._was_tried:
            self._fail(HaopError("the database confirms no commit", hint="see why: haop status"))
            return
        try:
            self._application.services.require_running(self._operator)
            CONSENT_TO_START.write(self._project, None)
        except HaopError as error:
            self._fail(error)

    def _origin(self) -> OtherMachine | None:
        """Return the other machine as an origin of images, unless the operator has just said that it is off."""
        return None if self._plan.must_confirm_peer_off else OtherMachine(self._project)

    def _create(self, application: starting.Application) -> None:
        paired, without = (
            pairing.read(self._project.records),
            "or go on without it: haop promote --no-start-application",
        )
        assert paired
        if failures := application.get_images(self._origin(), self._operator):
            message = "; ".join(f"{stale_message([image], paired)}: {why}" for image, why in failures.items())
            raise Refused(message, hint=stale_hint(failures, paired) + f"; {without}")
        try:
            application.create(self._operator)
        except HaopError as error:
            hint = Hint(f"{error.hint or 'correct that'}; {without}", includes=[error.hint])
            raise HaopError(f"the application cannot start here: {error.message}", hint=hint) from error

    def _start(self, application: starting.Application) -> None:
        plan, operator = self._plan, self._operator
        with tolerated("the application's restart policies were not restored", HaopError, OSError):
            stopping.restore_containers(
                self._project, starts=plan.starts_application and plan.way is PromotionKind.TAKE_BACK
            )
        if not plan.starts_application:
            if not (plan.way is PromotionKind.RESUME and application.services.are_running()):
                self.command = application.services.command()
                operator.announce(f"the database takes writes; start the application now: {self.command}")
            application.record_stale()
            return
        try:
            application.start(self._origin(), operator)
        except HaopError as error:
            operator.warn(
                f"the application did not start: {error.message}", error.hint or application.services.command()
            )
            self._fail(error)
            return
        if missing := application.services.missing():
            operator.warn(f"not started, because the Compose files here lack them: {', '.join(missing)}")
        operator.remark("the application is started: point your DNS name or load balancer at this machine")
        with operator.step("leave the machine to the application's start"):
            time.sleep(scaled(_HEAD_START_SECONDS))

    def _examine_passwords(self, cluster: Cluster, primary: str) -> None:
        """Report each password in the application's files that the new primary refuses.

        The files may be older or newer than the data. A locked-out application often keeps running.
        """
        override = override_of(self._project)
        assert override
        hint = Hint(
            f"write the password that worked on {self._plan.peer} into your application's files, and into "
            f"{self._project.root / ENV} as DATABASE_PASSWORD; or a new one into both; then: haop up",
            "up",
        )
        for login in readiness.refused_logins(cluster, primary, override):
            message = f"the database does not accept the password that {login.service} has in {login.variable}"
            self._operator.warn(message, hint)
            if login.service != override.service:  # else the application may have the right one elsewhere
                self._fail(HaopError(message, hint=hint))

    def _fail(self, error: HaopError) -> None:
        if self._plan.starts_application:
            hint = Hint(
                f"{error.hint or 'correct that'}; then: haop promote --start-application", includes=[error.hint]
            )
            message = f"this machine is promoted, but the application does not work: {error.message}"
            self.failure = HaopError(message, hint=hint)


def complete(cluster: Cluster, progress: Progress) -> None:
    """Start the application, if that was agreed, when `haop up` completes an interrupted promotion."""
    project = cluster.project
    paired, consent = pairing.read(project.records), CONSENT_TO_START.read(project)
    if paired and consent and consent.term == paired.term:
        with tolerated("the application was not started"):
            containers.reconcile(cluster)
            database_service.start(cluster, progress)
            starting.Application(project, consent.services).start(None, progress)
            CONSENT_TO_START.write(project, None)
    elif paired and override_of(project):
        starting.Application(project, ()).record_stale()


def _start_routes(cluster: Cluster, progress: Progress) -> None:
    database_service.start(cluster, progress)
    with tolerated("the pooler does not serve yet"):
        _start_poolers(cluster, progress)
        POOLER.after_up(cluster, progress)
    ENDPOINT.after_up(cluster, progress)


def _start_poolers(cluster: Cluster, progress: Progress) -> None:
    """Start the poolers that are not running.

    They are the only routes that a follower does not run, and find the primary by themselves.
    """
    names = poolers(cluster.project.spec.sidecars)
    due = {name: cluster.sidecar(name) for name in names if cluster.runtime.state(name).state is not State.RUNNING}
    if due:
        apply(cluster, progress, due)
    for name, pooler in due.items():
        with progress.step(f"start {name}"):
            cluster.runtime.start(pooler)
