"""Reads a TOML file whose tables all have the fields of one dataclass."""

import inspect
import tomllib
from collections.abc import Callable
from typing import Any, TypeVar, get_args, get_origin

from workspace import CHECKOUT, RunnerError

Entry = TypeVar("Entry")


def has_type(value: Any, expected: Any) -> bool:
    if type(value) is not (get_origin(expected) or expected):
        return False
    items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else []
    return all(has_type(item, get_args(expected)[-1]) for item in items)


def load(file: str, entry: Callable[..., Entry]) -> dict[str, Entry]:
    """Each table's name becomes the field `name`."""
    try:
        tables = tomllib.loads((CHECKOUT / file).read_text("utf-8-sig"))
    except ValueError as error:
        raise RunnerError(f"invalid {file}: {error}") from error
    fields = {key: field for key, field in inspect.signature(entry).parameters.items() if key != "name"}
    for name, table in tables.items():
        invalid = f"invalid entry `{name}` in {file}"
        if not isinstance(table, dict):
            raise RunnerError(f"{invalid}: expected a table")
        if unknown := table.keys() - fields.keys():
            raise RunnerError(f"{invalid}: unknown key `{min(unknown)}`: expected one of {', '.join(fields)}")
        for key, field in fields.items():
            if key not in table and field.default is field.empty:
                raise RunnerError(f"{invalid}: `{key}` is missing")
            if key in table and not has_type(table[key], field.annotation):
                raise RunnerError(f"{invalid}: `{key}` must have the type {inspect.formatannotation(field.annotation)}")
    return {name: entry(name, **table) for name, table in tables.items()}
