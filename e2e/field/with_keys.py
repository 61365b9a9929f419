"""The three Python packages at a node that requires keys. Ollama has no keys, so this script runs only at the cluster.

The key may use the models chat and embed.
"""

from collections.abc import Callable

import anthropic
import ollama
import openai

from checks import KEY, QUESTION, TEXTS, TOKENS, URL, City, assert_meanings, check, refusal

WRONG_KEY = "omx_" + "a" * 26
ALLOWED = ["chat:latest", "embed:latest"]


def of_ollama(key: str) -> ollama.Client:
    return ollama.Client(URL, headers={"Authorization": f"Bearer {key}"})


def of_openai(key: str) -> openai.OpenAI:
    return openai.OpenAI(base_url=f"{URL}/v1", api_key=key, max_retries=0)


def ask_ollama(key: str, model: str) -> str:
    return of_ollama(key).chat(model, QUESTION, options={"temperature": 0, "num_predict": TOKENS}).message.content


def ask_openai(key: str, model: str) -> str:
    return (
        of_openai(key).chat.completions.create(model=model, messages=QUESTION, temperature=0, max_tokens=TOKENS).choices[0].message.content
    )


def ask_anthropic(key: str, model: str) -> str:
    client = anthropic.Anthropic(base_url=URL, api_key=key, max_retries=0)
    return client.messages.create(model=model, messages=QUESTION, max_tokens=TOKENS, extra_body={"temperature": 0}).content[0].text


def assert_guarded(ask: Callable[[str, str], str], unknown: type[Exception], forbidden: type[Exception]) -> None:
    answer = ask(KEY, "chat")
    assert "Paris" in answer, answer
    for message in refusal(unknown, 401, lambda: ask(WRONG_KEY, "chat")), refusal(forbidden, 403, lambda: ask(KEY, "tools")):
        assert "key" in message or "may" in message, message


@check
def ollama_sends_its_key() -> None:
    assert_guarded(ask_ollama, ollama.ResponseError, ollama.ResponseError)


@check
def openai_sends_its_key() -> None:
    assert_guarded(ask_openai, openai.AuthenticationError, openai.PermissionDeniedError)


@check
def anthropic_sends_its_key() -> None:
    assert_guarded(ask_anthropic, anthropic.AuthenticationError, anthropic.PermissionDeniedError)


@check
def lists_have_only_the_models_of_the_key() -> None:
    for names in [model.model for model in of_ollama(KEY).list().models], [model.id for model in of_openai(KEY).models.list()]:
        assert sorted(names) == ALLOWED, names


@check
def the_key_is_good_for_ordinary_work() -> None:
    assert "completion" in of_ollama(KEY).show("chat").capabilities
    assert_meanings(of_ollama(KEY).embed("embed", TEXTS).embeddings)
    client = of_openai(KEY)
    assert_meanings([item.embedding for item in client.embeddings.create(model="embed", input=TEXTS).data])
    answer = client.responses.parse(model="chat", input=QUESTION, text_format=City, temperature=0, max_output_tokens=3 * TOKENS)
    assert "Paris" in answer.output_parsed.city, answer
