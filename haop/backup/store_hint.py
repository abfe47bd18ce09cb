"""How each kind of project gets an offsite store. Pure."""

from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint


def store_hint(spec: ClusterSpec, config: str = "haop.toml") -> str:
    """Return the next step for a project without a store; `config` is the path of its `haop.toml`."""
    if "backup" not in spec.sidecars:
        return Hint(f"set up [backup] and [offsite] in {config}, then: haop up", "up")
    if spec.container:
        return "haop protect --offsite s3://BUCKET/PREFIX"
    if spec.application.service and not spec.hosts:
        return Hint(f"haop adopt {spec.application.service} --offsite s3://BUCKET/PREFIX", "adopt")
    return Hint(f"set up [offsite] in {config}, then: haop up", "up")
