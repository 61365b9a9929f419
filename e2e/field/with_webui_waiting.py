"""Open WebUI waits for a slow engine. field_waiting_test.go says what the words in the prompts do."""

import json
from concurrent.futures import ThreadPoolExecutor

import httpx

from checks import URL, check

web = httpx.Client(base_url=URL, timeout=None)
account = {"name": "Admin", "email": "admin@example.com", "password": "only-for-this-test"}
web.headers["Authorization"] = "Bearer " + web.post("/api/v1/auths/signup", json=account).json()["token"]
web.get("/api/models").raise_for_status()


def ask(prompt: str) -> httpx.Response:
    body = {"model": "m:latest", "messages": [{"role": "user", "content": prompt}], "stream": True, "params": {"temperature": 0}}
    return web.post("/api/chat/completions", json=body)


def choices(response: httpx.Response) -> list[dict]:
    lines = response.text.splitlines()
    return [json.loads(line.removeprefix("data: "))["choices"][0] for line in lines if line.startswith("data: {")]


threads = ThreadPoolExecutor(max_workers=4)
answers = {prompt: threads.submit(ask, prompt) for prompt in ("Hello", "SLOW", "PAUSE", "FAIL")}


@check
def a_slow_answer_ends_once() -> object:
    quick, slow, paused = (choices(answers[prompt].result()) for prompt in ("Hello", "SLOW", "PAUSE"))
    assert quick == slow == paused != [], (quick[:2], slow[:2], paused[:2])
    return len(quick)


@check
def a_late_error_is_shown() -> object:
    text = answers["FAIL"].result().text
    assert "out of memory" in text, text
    return text
