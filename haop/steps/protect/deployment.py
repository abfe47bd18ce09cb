"""The entry through which `Cluster.of` gets the runtime and the engine of a protected container."""

from haop.core.accounts import Accounts
from haop.core.project import Project, Secrets
from haop.steps.protect.engine import ObservingEngine
from haop.steps.protect.runtime import ContainerRuntime


def runtime_and_engine(
    project: Project, secrets: Secrets, accounts: Accounts
) -> tuple[ContainerRuntime, ObservingEngine]:
    runtime = ContainerRuntime(project, secrets)
    return runtime, ObservingEngine(project, secrets, runtime, accounts)
