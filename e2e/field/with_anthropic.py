"""The Python package anthropic."""

import anthropic

from checks import CITY, KEY, MODELS, QUESTION, TOKENS, URL, WEATHER, WEATHER_QUESTION, check, ollama_check, refusal

GREEDY = {"temperature": 0}
TOOLS = [{"name": WEATHER["name"], "description": WEATHER["description"], "input_schema": CITY}]

client = anthropic.Anthropic(base_url=URL, api_key=KEY, max_retries=0)


@check
def list_models() -> object:
    models = sorted(client.models.list(), key=lambda model: model.id)
    assert [model.id for model in models] == MODELS, models
    return models


@check
def message() -> object:
    answer = client.messages.create(model="chat", system="Be brief.", messages=QUESTION, max_tokens=TOKENS, extra_body=GREEDY)
    assert "Paris" in answer.content[0].text, answer
    return answer


@check
def message_with_a_high_token_limit() -> object:
    answer = client.messages.create(model="chat", messages=QUESTION, max_tokens=4096, stop_sequences=["."], extra_body=GREEDY)
    assert "Paris" in answer.content[0].text, answer
    return answer


@check
def message_streamed() -> object:
    with client.messages.stream(model="chat", messages=QUESTION, max_tokens=TOKENS, extra_body=GREEDY) as stream:
        pieces = list(stream.text_stream)
        answer = stream.get_final_message()
    assert len(pieces) > 3 and "Paris" in answer.content[0].text, (pieces, answer)
    return pieces, answer


@check
def tool_call_and_result() -> object:
    with client.messages.stream(model="tools", messages=WEATHER_QUESTION, tools=TOOLS, max_tokens=3 * TOKENS, extra_body=GREEDY) as stream:
        asked = stream.get_final_message()
    call = asked.content[-1]
    assert asked.stop_reason == "tool_use" and call.input == {"city": "Paris"}, asked
    result = {"type": "tool_result", "tool_use_id": call.id, "content": "It is snowing."}
    messages = [*WEATHER_QUESTION, {"role": "assistant", "content": asked.content}, {"role": "user", "content": [result]}]
    answer = client.messages.create(model="tools", messages=messages, tools=TOOLS, max_tokens=TOKENS, extra_body=GREEDY)
    assert "snow" in answer.content[0].text, answer
    return asked, answer


@check
def unknown_model() -> object:
    return [
        refusal(anthropic.NotFoundError, 404, lambda: client.messages.create(model="nope", messages=QUESTION, max_tokens=1)),
        refusal(anthropic.NotFoundError, 404, lambda: client.messages.create(model="nope", messages=QUESTION, max_tokens=1, stream=True)),
    ]


@ollama_check
def errors() -> object:
    # Only the status is the same: a cluster also says which engines lack the route.
    refusal(anthropic.NotFoundError, 404, lambda: client.messages.count_tokens(model="chat", messages=QUESTION))
    return [
        refusal(anthropic.BadRequestError, 400, lambda: client.messages.create(model="chat", messages=[], max_tokens=1)),
        refusal(anthropic.BadRequestError, 400, lambda: client.messages.create(model="chat", messages=QUESTION, max_tokens=0)),
    ]
