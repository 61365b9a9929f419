"""Writes openai_schema.json, the shape of a request by the types of OpenAI's SDK.

Run it in internal/engine/enginetest after `pip install openai`.
"""

import json

import openai
from openai.types import completion_create_params as completions
from openai.types.chat import completion_create_params as chat
from pydantic import TypeAdapter


def closed(node: object, is_schema: bool = True) -> object:
    """Returns a schema without its prose, in which an object has only the listed fields."""
    if isinstance(node, list):
        return [closed(element) for element in node]
    if not isinstance(node, dict):
        return node
    if not is_schema:
        return {name: closed(value) for name, value in node.items()}
    kept = {key: closed(value, key not in ("properties", "$defs")) for key, value in node.items() if key not in ("title", "description")}
    if "properties" in kept:
        kept["additionalProperties"] = False
        if "model" in kept["properties"]:
            kept["properties"]["model"] = {"type": "string"}
    return kept


routes = {"chat": chat.CompletionCreateParams, "completions": completions.CompletionCreateParams}
schemas = {name: closed(TypeAdapter(params).json_schema()) for name, params in routes.items()}
for schema in schemas.values():
    schema["$comment"] = "openai " + openai.__version__
with open("openai_schema.json", "w") as file:
    print(json.dumps(schemas, sort_keys=True, separators=(",", ":")), file=file)
