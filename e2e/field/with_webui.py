"""Open WebUI, through the routes that its own page uses. URL is the address of Open WebUI."""

import json

import httpx

from checks import MODELS, QUESTION, REMOTE, REMOTE_SAYS, TOKENS, URL, check, ollama_check, wait_until

DOCUMENT = """The kitchen is on the second floor. Please wash your own cups after lunch.

The name of the office dog is Biscuit. He is a brown terrier.

Invoices are paid on the last Friday of each month, by bank transfer.
"""

web = httpx.Client(base_url=URL, timeout=None)


def call(method: str, path: str, **request: object) -> httpx.Response:
    response = web.request(method, path, **request)
    assert response.is_success, f"{method} {path}: {response.status_code} {response.text}"
    return response


def models() -> dict[str, dict]:
    return {model["id"]: model for model in call("GET", "/api/models", params={"refresh": True}).json()["data"]}


def ask(model: str, question: str, **more: object) -> tuple[str, list[dict]]:
    """Return the text and the chunks of a streamed answer."""
    params = {"temperature": 0, "max_tokens": TOKENS}
    body = {"model": model, "messages": [{"role": "user", "content": question}], "stream": True, "params": params, **more}
    lines = call("POST", "/api/chat/completions", json=body).text.splitlines()
    chunks = [json.loads(line.removeprefix("data: ")) for line in lines if line.startswith("data: {")]
    answer = [chunk for chunk in chunks if "choices" in chunk]
    for chunk in answer:
        chunk.get("usage", {}).pop("approximate_total", None)  # a duration
    return "".join(chunk["choices"][0]["delta"].get("content") or "" for chunk in answer), chunks


# The first person who signs up is the administrator.
account = {"name": "Admin", "email": "admin@example.com", "password": "only-for-this-test"}
web.headers["Authorization"] = "Bearer " + call("POST", "/api/v1/auths/signup", json=account).json()["token"]


@check
def list_models() -> object:
    listed = models()
    assert sorted(listed) == MODELS, listed
    described = [{field: listed[name]["ollama"][field] for field in ("digest", "size", "details")} for name in MODELS]
    return described, call("GET", "/ollama/api/version").json()


@check
def chat() -> object:
    text, chunks = ask("chat:latest", QUESTION[0]["content"])
    assert "Paris" in text, chunks
    assert models()["chat:latest"]["loaded"], models()
    return chunks


@ollama_check
def pull_chat_and_delete() -> object:
    records = [json.loads(line) for line in call("POST", "/ollama/api/pull/0", json={"name": REMOTE}).text.splitlines()]
    assert records[-1] == {"status": "success"} and REMOTE in models(), (records, models())
    text, chunks = ask(REMOTE, "Hello")
    assert REMOTE_SAYS in text, chunks
    call("DELETE", "/ollama/api/delete", json={"model": REMOTE})
    assert sorted(models()) == MODELS, models()
    return records[0], chunks  # the records of progress depend on time


@check
def chat_about_a_document() -> object:
    upload = {"file": ("office.txt", DOCUMENT, "text/plain")}
    file = call("POST", "/api/v1/files/", params={"process_in_background": False}, files=upload).json()["id"]
    status = call("GET", f"/api/v1/files/{file}/process/status").json()
    assert status["status"] == "completed", status
    question = "What is the name of the office dog?"
    text, chunks = ask("chat:latest", question, files=[{"type": "file", "id": file}])
    [source] = chunks[0]["sources"]
    assert source["document"] == [DOCUMENT.split("\n\n")[1]] and text, chunks  # the embeddings chose one paragraph of three
    # That prompt had the random id of the file, so its answer cannot be compared. An attached text has no id.
    text, chunks = ask("chat:latest", question, files=[{"type": "text", "name": "office", "content": source["document"][0]}])
    assert "Biscuit" in text, chunks
    return source["distances"], chunks


@ollama_check
def unload() -> object:
    answer = call("POST", "/ollama/api/unload", json={"model": "chat:latest"}).json()
    wait_until(lambda: not models()["chat:latest"]["loaded"])
    return answer
