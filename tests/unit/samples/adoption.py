"""An adoption with long names."""

from dataclasses import replace

from haop.application.adoption_record import Dump
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.steps.adoption.facts import Remark
from haop.steps.adoption.rules import Choices, DumpChoices, build_plan
from tests.unit.samples.old_container import OLD, SERVER

STACK = "customer-portal-production-europe"
NAME = f"{STACK[:28]}-ha"
FOLDER = f"/home/deploy/applications/{STACK}"


def adoption(old=OLD, server=SERVER, *, in_place=True, dump=False):
    choices = Choices(name=NAME, ports=(15433, 15434), in_place=in_place)
    if dump:
        old = replace(old, environment={**old.environment, "PG_MAJOR": "13"})
        choices = replace(choices, dump=DumpChoices(postgres=18, image=None, volume=f"{NAME}_adopted", rejected=()))
    made = build_plan(old, server, choices, SERVER.databases[1], {"shop": "secret"})
    if dump:
        made = replace(made, dump=Dump(version="13", restart="always", outage_seconds=754))
    if in_place:
        project = ComposeProject(name=STACK, folder=FOLDER, files=())
        lines = Override(project=project, service="db", file="docker-compose.production.yml", copy="copy", text="a: b")
        script = Remark(code="other-start", message=f"scripts/deploy.sh uses -f {STACK}.yml: db would not lead there")
        made = replace(made, override=lines, remarks=(script, *made.remarks))
    return made
