"""The Python package openai."""

import json

import openai

from checks import (
    KEY,
    MODELS,
    QUESTION,
    TEXTS,
    TOKENS,
    URL,
    WEATHER,
    WEATHER_QUESTION,
    City,
    assert_meanings,
    check,
    ollama_check,
    refusal,
)

client = openai.OpenAI(base_url=f"{URL}/v1", api_key=KEY, max_retries=0)


@check
def list_models() -> object:
    models = sorted(client.models.list(), key=lambda model: model.id)
    assert [model.id for model in models] == MODELS, models
    one = client.models.retrieve("chat")
    return models, one, one.id


@check
def chat() -> object:
    answer = client.chat.completions.create(model="chat", messages=QUESTION, temperature=0, max_tokens=TOKENS)
    assert "Paris" in answer.choices[0].message.content, answer
    return answer


@check
def chat_without_a_token_limit() -> object:
    answer = client.chat.completions.create(model="chat", messages=QUESTION, temperature=0, stop=["."])
    assert "Paris" in answer.choices[0].message.content, answer
    return answer


@check
def chat_streamed() -> object:
    usage = {"include_usage": True}
    stream = client.chat.completions.create(
        model="chat", messages=QUESTION, temperature=0, max_tokens=TOKENS, stream=True, stream_options=usage
    )
    *chunks, last = stream
    assert "Paris" in "".join(chunk.choices[0].delta.content or "" for chunk in chunks), chunks
    assert last.usage.completion_tokens > 3, last
    return chunks, last


@ollama_check
def completion() -> object:
    answer = client.completions.create(model="chat", prompt=QUESTION[0]["content"], temperature=0, max_tokens=4096, stop=["."])
    assert "Paris" in answer.choices[0].text, answer
    return answer


@check
def json_schema() -> object:
    answer = client.chat.completions.parse(model="chat", messages=QUESTION, response_format=City, temperature=0)
    assert "Paris" in answer.choices[0].message.parsed.city, answer
    return answer


@check
def tool_call_streamed() -> object:
    tools = [{"type": "function", "function": WEATHER}]
    with client.chat.completions.stream(
        model="tools", messages=WEATHER_QUESTION, tools=tools, temperature=0, max_tokens=3 * TOKENS
    ) as stream:
        answer = stream.get_final_completion()
    assert [json.loads(call.function.arguments) for call in answer.choices[0].message.tool_calls or []] == [{"city": "Paris"}], answer
    return answer


@check
def response() -> object:
    answer = client.responses.create(model="chat", input=QUESTION, temperature=0, max_output_tokens=TOKENS)
    assert "Paris" in answer.output_text, answer
    return answer


@check
def response_streamed() -> object:
    events = list(client.responses.create(model="chat", input=QUESTION, temperature=0, max_output_tokens=TOKENS, stream=True))
    assert "Paris" in "".join(event.delta for event in events if event.type == "response.output_text.delta"), events
    return events


@check
def response_with_a_tool_call() -> object:
    tools = [{"type": "function", **WEATHER}]
    answer = client.responses.create(model="tools", input=WEATHER_QUESTION, tools=tools, temperature=0)
    assert [json.loads(item.arguments) for item in answer.output if item.type == "function_call"] == [{"city": "Paris"}], answer
    return answer


@check
def embeddings() -> object:
    answer = client.embeddings.create(model="embed", input=TEXTS)  # the package asks for base64
    assert_meanings([item.embedding for item in answer.data])
    return answer


@check
def unknown_model() -> object:
    return [
        refusal(openai.NotFoundError, 404, lambda: client.chat.completions.create(model="nope", messages=QUESTION)),
        refusal(openai.NotFoundError, 404, lambda: client.chat.completions.create(model="nope", messages=QUESTION, stream=True)),
        refusal(openai.NotFoundError, 404, lambda: client.responses.create(model="nope", input="Hello")),
        refusal(openai.NotFoundError, 404, lambda: client.embeddings.create(model="nope", input="Hello")),
        refusal(openai.NotFoundError, 404, lambda: client.models.retrieve("nope")),
    ]


@ollama_check
def errors() -> object:
    return [
        refusal(openai.BadRequestError, 400, lambda: client.chat.completions.create(model="chat", messages=[])),
        refusal(openai.BadRequestError, 400, lambda: client.chat.completions.create(model="embed", messages=QUESTION)),
    ]
