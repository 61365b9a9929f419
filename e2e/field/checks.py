"""What all scripts share. e2e/field_test.go runs a script at an Ollama and at a cluster, and compares the outcomes.

A check asserts what must be true at both, and returns what the client saw. A script prints one line of JSON for each check.
"""

import json
import os
import re
import time
import traceback
from collections.abc import Callable

from pydantic import BaseModel

URL = os.environ["FIELD_URL"]
KEY = os.environ["FIELD_KEY"]
REMOTE = os.environ["FIELD_REMOTE"]  # a model in a registry without TLS; "" if the engines are no Ollamas
REMOTE_SAYS = "A cluster is a small village"
MODELS = ["chat:latest", "embed:latest", "tools:latest"]

QUESTION = [{"role": "user", "content": "What is the capital of France?"}]
TOKENS = 16  # the limit of an answer
TEXTS = ["The cat sleeps on the sofa.", "A kitten is napping on the couch.", "Zinsen steigen: 利率上升 📈"]
CITY = {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"], "additionalProperties": False}
WEATHER = {"name": "get_weather", "description": "Get the weather in a city", "parameters": CITY}
WEATHER_QUESTION = [{"role": "user", "content": "What is the weather in Paris?"}]

# These fields differ between two runs at the same Ollama. Only their type is compared.
VARYING = {"id", "item_id", "call_id", "created", "created_at", "completed_at", "modified_at", "expires_at", "timings", "modelfile"}
VARYING.add("original_response_id")  # LiteLLM's copy of an id


class City(BaseModel):
    city: str


def check(function: Callable[[], object]) -> None:
    """Run a check at once, and print its outcome."""
    try:
        result = {"outcome": comparable(function())}
    except Exception:
        result = {"error": traceback.format_exc()}
    print(json.dumps({"check": function.__name__, **result}), flush=True)


def ollama_check(function: Callable[[], object]) -> None:
    """Run a check of what only an Ollama does, if the server has one."""
    if REMOTE:
        check(function)


def each[Way](ways: dict[str, Way], use: Callable[[Way], object]) -> dict[str, object]:
    """Do the same in several ways, such as with each provider of a library. An error names all ways that failed."""
    outcomes, errors = {}, []
    for name, way in ways.items():
        try:
            outcomes[name] = use(way)
        except Exception:
            errors.append(f"with {name}: {traceback.format_exc(limit=-3, chain=False)}")
    assert not errors, "\n".join(errors)
    return outcomes


def comparable(value: object) -> object:
    """Return a value as plain data, without the values that differ from run to run."""
    if isinstance(value, BaseModel):
        value = value.model_dump(mode="json", exclude_unset=True, warnings=False)
    if isinstance(value, dict):
        return {name: type(item).__name__ if varies(name) else comparable(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [comparable(item) for item in value]
    return value


def varies(field: str) -> bool:
    return field in VARYING or field.endswith(("_duration", "token/s"))


def refusal(kind: type[Exception], status: int, call: Callable[[], object]) -> str:
    """Assert that a call fails with an exception of this kind and status, and return its message without the request's id."""
    try:
        answer = call()
    except kind as error:
        assert getattr(error, "status_code", None) == status, repr(error)
        return re.sub(r"req_\w+", "req_", str(error))
    raise AssertionError(f"no error, but {answer!r}")


def wait_until(condition: Callable[[], bool]) -> None:
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end, "not within a minute"
        time.sleep(0.1)


def assert_meanings(vectors: list[list[float]]) -> None:
    """Assert that the embeddings of TEXTS put the two cats together."""
    cat, kitten, interest = vectors
    assert len(cat) == 384, len(cat)
    near, far = (sum(a * b for a, b in zip(cat, other, strict=True)) for other in (kitten, interest))
    assert near > 0.5 > far, (near, far)
