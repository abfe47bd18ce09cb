"""A stack with an application that has a password for the database."""

import json

OWN = "the-secret-of-shop"  # in the database's own variable


def deploy(stack, role, password, *, in_file=False):
    """Start the service web with this login, in a URL or in a secret."""
    web = {"image": "postgres:17", "init": True, "entrypoint": ["sleep", "infinity"]}
    web["tmpfs"] = ["/var/lib/postgresql/data"]
    (stack.folder / "password").write_text(f"{password}\n")
    if in_file:
        web["environment"] = {"DB_HOST": "db", "DB_USER": role, "DB_PASSWORD_FILE": "/run/secrets/password"}
        web["secrets"] = ["password"]
    else:
        web["environment"] = {"DATABASE_URL": f"postgres://{role}:{password}@db:5432/shop"}
    document = {
        "services": {"db": stack.service, "web": web},
        "volumes": {"data": {}},
        "secrets": {"password": {"file": "password"}},
    }
    (stack.folder / "compose.yaml").write_text(json.dumps(document))
    stack.docker("compose", "up", "--detach", "--no-deps", "--force-recreate", "web")


def logs_in(stack, role, password):
    """Return whether the database admits a client of the application's network."""
    client = ("docker", "run", "--rm", "--network", f"{stack.name}_default", "postgres:17")
    done = stack.run(*client, "psql", "-Xw", f"postgresql://{role}:{password}@db/shop", "-c", "SELECT", code=None)
    return not done.returncode


def messages(outcome, verdict):
    return "\n".join(remark["message"] for remark in outcome[verdict])
