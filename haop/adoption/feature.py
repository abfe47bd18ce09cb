"""The adoption's hooks in `haop up` and `haop status`. Their modules import Docker's library, which is slow."""

# ruff: noqa: PLC0415

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from pathlib import Path

from haop.cluster import Cluster, access, adopted_volume
from haop.cluster.feature import Feature
from haop.errors import NoPrimary
from haop.model.finding import Finding
from haop.model.hint import Hint
from haop.model.status import ClusterStatus
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


class AdoptionFeature(Feature):
    def follow_changes(self, cluster: Cluster, progress: Progress) -> bool:
        if not cluster.project.spec.application.service:
            return False
        from haop.adoption import hand_over, passwords, renamed
        from haop.adoption.record import Record

        hand_over.reclaim(cluster, progress)
        state = Record.read(cluster.project.root)
        if not (state and state.override):
            return False
        return renamed.follow(cluster, state, progress) or passwords.add_own_superuser(cluster, state)

    def before_replacement(self, cluster: Cluster) -> None:
        """Only the present data can show which of the application's variables is its password."""
        if cluster.project.spec.application.shares_machine:
            from haop.adoption import passwords

            with tolerated("the application's passwords were not noted"), suppress(NoPrimary):
                passwords.follow(cluster, may_set=False)

    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        adopted_volume.require_own_files(cluster)

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        if not cluster.project.spec.application.shares_machine:
            return
        from haop.adoption import passwords, service

        passwords.follow(cluster, may_set=True)
        with tolerated("the container of the adopted service was not renewed"):
            service.renew(cluster, progress)

    def after_join(self, cluster: Cluster, start: Path) -> None:
        from haop.adoption import hand_over

        hand_over.join(cluster, start)

    def after_deletion(self, cluster: Cluster) -> None:
        if cluster.project.spec.application.hosts_endpoint:
            from haop.adoption import hand_over

            hand_over.record(cluster.project).write(None)

    def follow_passwords(self, cluster: Cluster) -> None:
        from haop.adoption import passwords

        passwords.set_new(cluster)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterable[Finding]:
        spec = cluster.project.spec
        if not (spec.application.shares_machine or spec.application.volumes):
            return ()
        from haop.adoption import findings

        return chain(
            findings.of_endpoint_keys(cluster),
            findings.findings(cluster, status) if spec.application.shares_machine else (),
        )

    def revise(self, cluster: Cluster, status: ClusterStatus, findings: Sequence[Finding]) -> Sequence[Finding]:
        """The application may have a new password of its own; a service without haop's lines has a finding."""
        codes = {finding.code for finding in findings}
        if "no-primary" in codes and cluster.project.spec.application.volumes:
            from haop.adoption.findings import without_volume

            if elsewhere := without_volume(cluster, status):
                rest = (each for each in findings if each.code not in {"no-primary", "data-kept"})
                return [elsewhere, *(replace(each, hint=None) for each in rest)]
        if "service-replaced" in codes:
            findings = [each for each in findings if (each.code, each.node) != ("addon-down", "endpoint")]
        if cause := next((each for each in findings if each.code in {"files-put-back", "service-replaced"}), None):
            others = (each for each in findings if each is not cause)  # until it is removed, nothing else helps
            findings = [
                cause,
                *(replace(each, hint=None) if "haop up" in (each.hint or "") else each for each in others),
            ]
        if (
            cluster.project.spec.application.hosts_endpoint and cluster.project.spec.application.service
        ):  # over hosts haop neither sets that password nor looks for it
            hint = Hint(
                "if the application has a new password, write it into haop's .env as DATABASE_PASSWORD; then: haop up",
                "up",
            )
            return [replace(each, hint=hint) if each.code == "application-refused" else each for each in findings]
        if cluster.project.spec.application.shares_machine and "application-refused" in codes:
            from haop.adoption import passwords

            passwords.follow(cluster, may_set=False)
            return [*(each for each in findings if each.code not in access.CODES), *access.findings(cluster, status)]
        return findings


FEATURE = AdoptionFeature()
