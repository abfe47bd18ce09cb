# Everything runs in .venv, which the first command makes. Needs Python 3.11 or newer, make, and the package index.
PYTHON ?= python3
BIN := .venv/bin
STAMP := .venv/.installed

.DEFAULT_GOAL := help
.PHONY: help demo check test matrix soak lint lock bench pictures clean

help: ## What there is to make
	@sed -n 's/^\([a-z]*\):.*## /\1\t/p' $(MAKEFILE_LIST)

$(STAMP): pyproject.toml
	test -x $(BIN)/python || $(PYTHON) -m venv --clear .venv # one that is there keeps the Python that it was made with
	$(BIN)/pip install --quiet --upgrade pip
	$(BIN)/pip install --quiet --editable '.[local]' --group dev
	$(BIN)/python -m compileall -q haop
	@touch $(STAMP)

# Three machines with a Docker engine each: beside them, other tests would measure an overloaded machine.
THREE_HOSTS := tests/hosts/test_three_hosts.py

demo: $(STAMP) ## A real failover, from nothing, in a temporary folder
	$(BIN)/haop demo --web

check: lint ## The quick loop: lint, decisions, commands, and one cluster that loses its primary
	$(BIN)/python -m pytest --numprocesses 2 -m quick tests/unit tests/cli

test: $(STAMP) ## What this machine can test, but for the longest tests, three at a time; repeated tests run 3 times
	$(BIN)/python -m pytest --numprocesses 3 --instafail --durations 20 --ignore $(THREE_HOSTS)
	$(BIN)/python -m pytest --durations 5 $(THREE_HOSTS)

matrix: $(STAMP) ## Those, too; each behaviour on both runtimes and on the oldest and the newest PostgreSQL
	HAOP_MATRIX=1 $(BIN)/python -m pytest --numprocesses 2 --durations 20

soak: $(STAMP) ## The repeated tests at full count, and the next HAOP_SOAK_HISTORIES=50 random histories
	HAOP_SOAK=1 $(BIN)/python -m pytest --numprocesses 2 --timeout 3000 -m "repeated or soak"

lint: $(STAMP) ## ruff, mypy, import-linter, shellcheck, hadolint
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(BIN)/python tests/shellcheck.py

LOCK := $(BIN)/uv pip compile --quiet --upgrade --universal --generate-hashes --custom-compile-command "make lock"
lock: $(STAMP) ## Pin by hash what haop and its demo application are installed with, and write the bill of materials anew
	$(BIN)/pip install --quiet uv cyclonedx-bom
	$(LOCK) --python-version 3.11 --all-extras pyproject.toml --output-file requirements.txt
	$(LOCK) --python-version 3.13 compose/web/requirements.in --output-file compose/web/requirements.txt
	$(LOCK) --python-version 3.11 compose/patroni/requirements.in --output-file compose/patroni/requirements.txt
	$(BIN)/python -m venv --clear --without-pip .venv/.locked
	$(BIN)/pip --python .venv/.locked/bin/python install --quiet --require-hashes --requirement requirements.txt
	$(BIN)/cyclonedx-py environment .venv/.locked --pyproject pyproject.toml --output-reproducible --output-file sbom.cdx.json

bench: $(STAMP) ## Every benchmark, both sides in one run
	$(BIN)/python -m benchmarks.all

pictures: $(STAMP) ## The pictures in README.md, from a real run
	$(BIN)/python docs/pictures.py

clean: ## Remove what make made
	rm -rf .venv build dist
