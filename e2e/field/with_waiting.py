"""The packages ollama, openai and anthropic wait for a slow engine. field_waiting_test.go says what the words in the prompts do."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import anthropic
import ollama
import openai

from checks import KEY, URL, check

Ask = Callable[[str, str], str]  # returns a model's answer to a prompt

GREEDY = {"temperature": 0}

ollama_client = ollama.Client(host=URL)
openai_client = openai.OpenAI(base_url=f"{URL}/v1", api_key=KEY, max_retries=0)
anthropic_client = anthropic.Anthropic(base_url=URL, api_key=KEY, max_retries=0)


def user(prompt: str) -> list[dict]:
    return [{"role": "user", "content": prompt}]


def ollama_chat(model: str, prompt: str) -> str:
    return "".join(part.message.content for part in ollama_client.chat(model, user(prompt), stream=True, options=GREEDY))


def ollama_generate(model: str, prompt: str) -> str:
    return "".join(part.response for part in ollama_client.generate(model, prompt, stream=True, options=GREEDY))


def openai_chat(model: str, prompt: str) -> str:
    with openai_client.chat.completions.stream(model=model, messages=user(prompt), **GREEDY) as stream:
        return "".join(event.delta for event in stream if event.type == "content.delta")


def openai_completion(model: str, prompt: str) -> str:
    return "".join(chunk.choices[0].text for chunk in openai_client.completions.create(model=model, prompt=prompt, stream=True, **GREEDY))


def openai_response(model: str, prompt: str) -> str:
    with openai_client.responses.stream(model=model, input=prompt, **GREEDY) as stream:
        return stream.get_final_response().output_text


def anthropic_message(model: str, prompt: str) -> str:
    with anthropic_client.messages.stream(model=model, messages=user(prompt), max_tokens=64, extra_body=GREEDY) as stream:
        return stream.get_final_text()


def waits(ask: Ask) -> None:
    began = time.monotonic()
    with ThreadPoolExecutor(max_workers=4) as pool:
        quick, slow, paused, failed = (pool.submit(ask, "m", prompt) for prompt in ("Hello", "SLOW", "PAUSE", "FAIL"))
        assert ask("busy", "Hello") and time.monotonic() - began > 30
        assert quick.result() == slow.result() == paused.result() != "", (quick.result(), slow.result(), paused.result())
        assert "out of memory (status 500)" in str(failed.exception()), failed.exception()


# All begin at once, because each takes a minute.
WAYS = [ollama_chat, ollama_generate, openai_chat, openai_completion, openai_response, anthropic_message]
threads = ThreadPoolExecutor(max_workers=len(WAYS))
outcomes = {way: threads.submit(waits, way) for way in WAYS}


@check
def with_ollama() -> object:
    return [outcomes[way].result() for way in (ollama_chat, ollama_generate)]


@check
def with_openai() -> object:
    return [outcomes[way].result() for way in (openai_chat, openai_completion, openai_response)]


@check
def with_anthropic() -> object:
    return outcomes[anthropic_message].result()
