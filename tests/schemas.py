"""The published JSON schemas of haop's output."""

import json
from pathlib import Path
from typing import Any

from jsonschema import Draft202012Validator

FOLDER = Path(__file__).parents[1] / "docs" / "schemas"


def validated(document: dict[str, Any]) -> None:
    """Validate the document against the schema that it names.

    Raises:
        jsonschema.ValidationError: the document does not fit.
    """
    schemas = {schema["$id"]: schema for path in FOLDER.glob("*.json") for schema in [json.loads(path.read_text())]}
    schema = schemas[document["schema"]]
    Draft202012Validator.check_schema(schema)
    Draft202012Validator(schema).validate(document)
