# Everything runs in .venv, which the first command makes. Needs Python 3.15 or newer, make, and the package index.
PYTHON ?= python3
BIN := .venv/bin
STAMP := .venv/.installed
PYTEST := $(BIN)/python -m pytest --instafail --durations 10

.DEFAULT_GOAL := help
.PHONY: help demo check test matrix soak upstream lint lock bench docs pictures clean

help: ## What there is to make
	@sed -n 's/^\([a-z]*\):.*## /\1\t/p' $(MAKEFILE_LIST)

$(STAMP): pyproject.toml
	test -x $(BIN)/python || $(PYTHON) -m venv --clear .venv # one that is there keeps the Python that it was made with
	$(BIN)/pip install --quiet --upgrade pip
	$(BIN)/pip install --quiet --editable '.[local]' --group dev
	$(BIN)/python -m compileall -q haop
	@touch $(STAMP)

demo: $(STAMP) ## A real failover, from nothing, in a temporary folder
	$(BIN)/haop demo --web

check: lint ## Lint, types, and every test without a server
	$(PYTEST) --numprocesses 2 --dist loadfile -m quick

test: $(STAMP) ## Those tests, and one on real servers for each promise of the README
	$(PYTEST) --numprocesses 3 --dist loadfile -m 'quick or core'

# Both go on with what has not passed. PIECE=tests/backup runs a part, and ANEW=1 forgets its results first.
MATRIX = $(if $(COVERAGE),HAOP_COVERAGE="$(CURDIR)") $(PYTEST) --resume matrix.jsonl $(PIECE)

matrix: $(STAMP) ## Every test that has not passed yet; takes PIECE=tests/backup, ANEW=1 and COVERAGE=1
	$(if $(filter 1,$(ANEW)),$(MATRIX) --anew --collect-only -qq $(if $(PIECE),,&& rm -rf .coverage))
	$(if $(COVERAGE),cp tests/tiers/a0_coverage.pth .venv/lib/python3*/site-packages/)
	$(MATRIX) -m 'not alone and not soak' --numprocesses 3 --dist loadgroup; first=$$?; \
	    [ $$first -le 1 ] && $(MATRIX) -m 'alone and not soak' && exit $$first
	$(if $(COVERAGE),$(BIN)/coverage combine --quiet --append && $(BIN)/coverage report)

soak: $(STAMP) ## The next HAOP_SOAK_HISTORIES=50 random histories, and the large trials; takes PIECE and ANEW=1
	$(PYTEST) -m soak --timeout 4000 --resume soak-tests.jsonl $(if $(filter 1,$(ANEW)),--anew) $(PIECE)

upstream: $(STAMP) ## Pull the upstream images, and take each from protect to adopt --undo; takes IMAGES="17 alpine" and REGISTRY=HOST
	@$(BIN)/python -m tests.upstream --registry '$(REGISTRY)' $(IMAGES)

lint: $(STAMP) ## ruff, mypy, import-linter, shellcheck, hadolint
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(BIN)/python tests/shellcheck.py

LOCK := $(BIN)/uv pip compile --quiet --upgrade --universal --generate-hashes --custom-compile-command "make lock"
lock: $(STAMP) ## Pin by hash what haop and its demo application are installed with, and write the bill of materials anew
	$(BIN)/pip install --quiet uv cyclonedx-bom
	$(LOCK) --python-version 3.15 --all-extras pyproject.toml --output-file requirements.txt
	$(LOCK) --python-version 3.15 compose/web/requirements.in --output-file compose/web/requirements.txt
	$(LOCK) --python-version 3.11 compose/patroni/requirements.in --output-file compose/patroni/requirements.txt
	$(LOCK) --python-version 3.15 compose/monitoring/requirements.in --output-file compose/monitoring/requirements.txt
	$(BIN)/python -m venv --clear --without-pip .venv/.locked
	$(BIN)/pip --python .venv/.locked/bin/python install --quiet --require-hashes --requirement requirements.txt
	$(BIN)/cyclonedx-py environment .venv/.locked --pyproject pyproject.toml --output-reproducible --output-file sbom.cdx.json
	# cyclonedx-py does not see a version that the build determines.
	sed -i "s/^      \"type\": \"application\"$$/&,\n      \"version\": \"$$($(BIN)/haop --version | cut -d' ' -f2)\"/" sbom.cdx.json

bench: $(STAMP) ## Measure the README's table on a quiet machine, and rewrite it
	$(BIN)/python -m benchmarks.survival

docs: $(STAMP) ## The manual as a site with search, in build/site; a broken link fails
	$(BIN)/pip install --quiet --group docs
	$(BIN)/python docs/build_site.py

pictures: $(STAMP) ## The pictures in README.md, from a real run
	$(BIN)/python docs/pictures.py

clean: ## Remove what make made
	rm -rf .venv build dist
